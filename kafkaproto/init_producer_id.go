package kafkaproto

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/txn"
)

// InitProducerId, versions 0 to 5.
//
//	1  client-side throttling
//	2  flexible
//	3  current producer id and epoch, used only by transactional producers (KIP-360)
//	4  PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH
//	5  TRANSACTION_ABORTABLE
//
// Without a transactional ID, a caller that may write to some topic gets a new producer ID with epoch 0 (KIP-679). With
// one, the request fences earlier producers and aborts their transaction.

var errPartialProducerID = errcode.New(errcode.InvalidRequest,
	"the producer id and epoch must both be set or both be -1")

func handleInitProducerID(c *call) {
	req := c.req.(*kmsg.InitProducerIDRequest)
	resp := c.emptyResponse().(*kmsg.InitProducerIDResponse)
	p, err := c.initProducerID(req)
	if err != nil {
		p = txn.NoProducer
	}
	resp.ErrorCode, resp.ProducerID, resp.ProducerEpoch = c.errorCode(err), p.ID, p.Epoch
	c.reply(resp)
}

func (c *call) initProducerID(req *kmsg.InitProducerIDRequest) (p txn.Producer, err error) {
	var key txn.Key
	if req.TransactionalID != nil {
		key, err = c.authorizeTransaction(*req.TransactionalID, broker.TransactionWrite)
	} else if !c.caller().AllowedCluster(broker.IdempotentWrite) && !c.caller().AllowedCluster(broker.WriteAnyTopic) {
		err = errNoWritableTopic
	}
	switch {
	case err != nil:
		return p, err
	case (req.ProducerID == -1) != (req.ProducerEpoch == -1):
		return p, errPartialProducerID
	}
	ctx, cancel := context.WithTimeoutCause(c.context(), defaultAdminTimeout, errNoController)
	defer cancel()
	if req.TransactionalID != nil {
		current := txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
		return c.transactions().Init(ctx, key, c.caller().Owner().User, current, req.TransactionTimeoutMillis)
	}
	p.ID, err = c.admin().AllocateProducerID(ctx)
	return p, err
}

var (
	errNoController    = errcode.New(errcode.NotController, "the controller did not respond in time")
	errNoWritableTopic = errcode.New(errcode.UnauthorizedCluster, "the principal may not write to any topic")
)
