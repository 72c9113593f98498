package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/txn"
)

// EndTxn, versions 0 to 5.
//
//	2  PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH
//	3  flexible
//	4  TRANSACTION_ABORTABLE
//	5  the response has the producer id and epoch of the next transaction (KIP-890)
//
// The response is sent when the decision is committed. The markers follow.

func handleEndTxn(c *call) {
	req := c.req.(*kmsg.EndTxnRequest)
	resp := c.emptyResponse().(*kmsg.EndTxnResponse)
	next := txn.NoProducer
	key, err := c.authorizeTransaction(req.TransactionalID, broker.TransactionWrite)
	if err == nil {
		ctx, cancel := c.adminContext(0) // for allocating a producer ID
		defer cancel()
		producer := txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
		next, err = c.transactions().End(ctx, key, producer, req.Commit, c.version >= 5)
	}
	resp.ErrorCode, resp.ProducerID, resp.ProducerEpoch = c.errorCode(err), next.ID, next.Epoch
	c.reply(resp)
}
