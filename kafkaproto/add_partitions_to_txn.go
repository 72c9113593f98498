package kafkaproto

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/txn"
)

// AddPartitionsToTxn, versions 0 to 3.
//
//	2  PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH
//	3  flexible
//
// If any partition is unknown or unauthorized, none is added, and the others get OPERATION_NOT_ATTEMPTED.

var errPartitionNotAdded = errcode.New(errcode.OperationNotAttempted, "another partition was rejected")

func handleAddPartitionsToTxn(c *call) {
	req := c.req.(*kmsg.AddPartitionsToTxnRequest)
	resp := c.emptyResponse().(*kmsg.AddPartitionsToTxnResponse)
	key, keyErr := c.authorizeTransaction(req.TransactionalID, broker.TransactionWrite)
	var partitions []ids.ShardID
	var result error
	for _, requested := range req.Topics {
		t, topicErr := c.authorizeTopic(c.image(), requested.Topic, broker.StreamPublish)
		if topicErr == nil && t.Internal {
			topicErr = errForbidden
		}
		out := kmsg.AddPartitionsToTxnResponseTopic{Topic: requested.Topic}
		for _, p := range requested.Partitions {
			err := cmp.Or(keyErr, checkPartition(t, topicErr, p))
			if err == nil {
				partitions = append(partitions, t.Shard(p))
			} else {
				result = errPartitionNotAdded
			}
			out.Partitions = append(out.Partitions,
				kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: p, ErrorCode: c.errorCode(err)})
		}
		resp.Topics = append(resp.Topics, out)
	}
	if result == nil && len(partitions) > 0 {
		producer := txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
		result = c.transactions().Add(c.context(), key, producer, partitions)
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			t.Partitions[i].ErrorCode = cmp.Or(t.Partitions[i].ErrorCode, c.errorCode(result))
		}
	}
	c.reply(resp)
}
