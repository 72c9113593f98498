package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/txn"
)

// WriteTxnMarkers, versions 1 and 2, flexible.
//
//	2  transaction version
//
// Differences from Kafka: brokers do not use this API, so it only lets an operator abort an open transaction (KIP-664).
// It requires Alter on the cluster. The transaction is aborted in all its partitions. The coordinator epoch is
// ignored, so that a caller cannot fence the coordinator.

var errCommitMarker = errcode.New(errcode.UnauthorizedCluster, "only the coordinator may commit a transaction")

func handleWriteTxnMarkers(c *call) {
	req := c.req.(*kmsg.WriteTxnMarkersRequest)
	resp := c.emptyResponse().(*kmsg.WriteTxnMarkersResponse)
	action := broker.ClusterAlter
	if c.caller().AllowedCluster(broker.ClusterAction) {
		action = broker.ClusterAction
	}
	for _, m := range req.Markers {
		result := kmsg.WriteTxnMarkersResponseMarker{ProducerID: m.ProducerID}
		for _, requested := range m.Topics {
			t, topicErr := c.authorizeTopic(c.image(), requested.Topic, action)
			out := kmsg.WriteTxnMarkersResponseMarkerTopic{Topic: requested.Topic}
			for _, p := range requested.Partitions {
				err := checkPartition(t, topicErr, p)
				if err == nil {
					err = c.abortTransaction(t, p, &m)
				}
				out.Partitions = append(out.Partitions,
					kmsg.WriteTxnMarkersResponseMarkerTopicPartition{Partition: p, ErrorCode: c.errorCode(err)})
			}
			result.Topics = append(result.Topics, out)
		}
		resp.Markers = append(resp.Markers, result)
	}
	c.reply(resp)
}

func (c *call) abortTransaction(t *metadata.Topic, partition int32, m *kmsg.WriteTxnMarkersRequestMarker) error {
	if t.Internal { // the offsets topic is a view of a log that all tenants share
		return errInternalTopic
	}
	switch _, err := c.lookupShard(t, partition, ids.NoEpoch); {
	case m.Committed:
		return errCommitMarker
	case err != nil:
		return err
	case c.srv.opts.Transactions == nil:
		return errNoTransactions
	}
	return c.transactions().Abort(c.context(), t.Shard(partition), txn.Producer{ID: m.ProducerID, Epoch: m.ProducerEpoch})
}
