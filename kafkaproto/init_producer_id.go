package kafkaproto

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

// InitProducerId, versions 0 to 5.
//
//	1  client-side throttling
//	2  flexible
//	3  current producer id and epoch, used only by transactional producers (KIP-360)
//	4  PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH
//	5  TRANSACTION_ABORTABLE
//
// Without a transactional ID, any authenticated caller gets a new producer ID with epoch 0.
//
// Differences from Kafka: transactions are not supported yet. A transactional ID gets
// TRANSACTIONAL_ID_AUTHORIZATION_FAILED, which clients report instead of retrying forever.

var errPartialProducerID = errcode.New(errcode.InvalidRequest,
	"the producer id and epoch must both be set or both be -1")

func handleInitProducerID(c *call) {
	req := c.req.(*kmsg.InitProducerIDRequest)
	resp := c.emptyResponse().(*kmsg.InitProducerIDResponse)
	id, err := c.initProducerID(req)
	if err != nil {
		resp.ErrorCode = c.errorCode(err)
		resp.ProducerID, resp.ProducerEpoch = -1, -1
	} else {
		resp.ProducerID, resp.ProducerEpoch = id, 0
	}
	c.reply(resp)
}

func (c *call) initProducerID(req *kmsg.InitProducerIDRequest) (int64, error) {
	switch {
	case req.TransactionalID != nil && *req.TransactionalID == "":
		return 0, errcode.Newf(errcode.InvalidRequest, "the transactional id is empty")
	case req.TransactionalID != nil:
		return 0, errNoTransactions
	case !c.caller().Authenticated():
		return 0, errUnauthenticated
	case (req.ProducerID == -1) != (req.ProducerEpoch == -1):
		return 0, errPartialProducerID
	}
	ctx, cancel := context.WithTimeoutCause(c.context(), defaultAdminTimeout, errNoController)
	defer cancel()
	return c.admin().AllocateProducerID(ctx)
}

var (
	errNoController   = errcode.New(errcode.NotController, "the controller did not respond in time")
	errNoTransactions = errcode.New(errcode.UnauthorizedTransactionalID,
		"this server does not serve transactions yet: leave transactional.id unset")
	errUnauthenticated = errcode.New(errcode.UnauthorizedCluster, "this request requires an authenticated principal")
)
