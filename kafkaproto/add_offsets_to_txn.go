package kafkaproto

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/txn"
)

// AddOffsetsToTxn, versions 0 to 4.
//
//	2  PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH
//	3  flexible
//	4  TRANSACTION_ABORTABLE
//
// The request adds the group's shard of the groups topic to the transaction.

func handleAddOffsetsToTxn(c *call) {
	req := c.req.(*kmsg.AddOffsetsToTxnRequest)
	resp := c.emptyResponse().(*kmsg.AddOffsetsToTxnResponse)
	key, err := c.authorizeTransaction(req.TransactionalID, broker.TransactionWrite)
	group, groupErr := c.authorizeGroup(req.Group, broker.GroupConsume)
	if err = cmp.Or(err, groupErr); err == nil {
		producer := txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
		err = c.transactions().Add(c.context(), key, producer, c.offsetsShard(group))
	}
	resp.ErrorCode = c.errorCode(err)
	c.reply(resp)
}
