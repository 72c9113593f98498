package kafkaproto

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/pattern"
	"github.com/felixlog/felix/txn"
)

// ListTransactions, versions 0 to 2, flexible.
//
//	1  duration filter (KIP-994)
//	2  transactional id pattern (KIP-1152)
//
// The response lists the IDs that this node coordinates and the caller may describe.

type transactionListing = kmsg.ListTransactionsResponseTransactionState

func handleListTransactions(c *call) {
	req := c.req.(*kmsg.ListTransactionsRequest)
	resp := c.emptyResponse().(*kmsg.ListTransactionsResponse)
	states := map[string]bool{"Dead": false, "PrepareEpochFence": false} // only Kafka has these two
	for s := range txn.CompleteAbort + 1 {
		states[s.String()] = len(req.StateFilters) == 0
	}
	for _, name := range req.StateFilters {
		if _, known := states[name]; known {
			states[name] = true
		} else {
			resp.UnknownStateFilters = append(resp.UnknownStateFilters, name)
		}
	}
	list, err := c.listTransactions(req, states)
	resp.TransactionStates, resp.ErrorCode = list, c.errorCode(err)
	c.reply(resp)
}

func (c *call) listTransactions(
	req *kmsg.ListTransactionsRequest, states map[string]bool,
) ([]transactionListing, error) {
	if c.srv.opts.Transactions == nil {
		return nil, nil
	}
	var list []transactionListing
	caller, now := c.caller(), c.srv.opts.Now().UnixMilli()
	if err := c.transactions().Each(func(k txn.Key, t *txn.Transaction) {
		if state := t.State.String(); k.Tenant == caller.Tenant && k.Incarnation == caller.Incarnation && states[state] &&
			(req.DurationFilterMillis < 0 || now-t.StartedAt > req.DurationFilterMillis) {
			list = append(list, transactionListing{TransactionalID: k.ID, ProducerID: t.Producer.ID, TransactionState: state})
		}
	}); err != nil {
		return nil, err
	}
	slices.Sort(req.ProducerIDFilters)
	list = slices.DeleteFunc(list, func(t transactionListing) bool { // outside the coordinator's lock
		_, listed := slices.BinarySearch(req.ProducerIDFilters, t.ProducerID)
		return !listed && len(req.ProducerIDFilters) > 0 ||
			!caller.Allowed(broker.TransactionDescribe, "", t.TransactionalID)
	})
	if expr := orEmpty(req.TransactionalIDPattern); expr != "" {
		return pattern.Filter(c.context(), expr, list, func(t transactionListing) string { return t.TransactionalID })
	}
	return list, nil
}
