package kafkaproto

import (
	"context"
	"math"
	"unicode/utf8"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/txn"
)

// Transactions is the transaction service; see *txn.Service for the contract of each method.
type Transactions interface {
	EnsureTopic(ctx context.Context) error
	Init(ctx context.Context, k txn.Key, user string, current txn.Producer, timeoutMs int32) (txn.Producer, error)
	Add(ctx context.Context, k txn.Key, p txn.Producer, partitions []ids.ShardID) error
	Enlist(ctx context.Context, e *txn.Enlistment) (txn.Enlisted, error)
	End(ctx context.Context, k txn.Key, p txn.Producer, commit, bump bool) (txn.Producer, error)
	Abort(ctx context.Context, id ids.ShardID, p txn.Producer) error
	Describe(ctx context.Context, k txn.Key) (txn.Transaction, error)
	Each(visit func(txn.Key, *txn.Transaction)) error
}

var (
	// errNoTransactions has a code that clients report instead of retrying forever.
	errNoTransactions = errcode.New(errcode.UnauthorizedTransactionalID,
		"transactions are unavailable on this node")
	errForbiddenTransaction = errcode.New(errcode.UnauthorizedTransactionalID,
		"the principal is not authorized to use this transactional ID")
	errTransactionalID = errcode.New(errcode.InvalidRequest, "a transactional ID must be 1 to 32767 bytes of UTF-8")
)

// transactions returns the transaction service. Its methods block, so earlier responses are flushed first.
func (c *call) transactions() Transactions {
	c.conn.uncork()
	return c.srv.opts.Transactions
}

// authorizeTransaction returns the key of a transactional ID if the caller may perform action on it.
func (c *call) authorizeTransaction(id string, action broker.Action) (txn.Key, error) {
	if id == "" {
		return txn.Key{}, errTransactionalID
	}
	return c.authorizeAnyTransaction(id, action)
}

// authorizeAnyTransaction is like authorizeTransaction, but accepts the empty ID, as Kafka does in FindCoordinator.
func (c *call) authorizeAnyTransaction(id string, action broker.Action) (txn.Key, error) {
	caller := c.caller()
	switch {
	case len(id) > math.MaxInt16 || !utf8.ValidString(id):
		return txn.Key{}, errTransactionalID
	case !caller.Allowed(action, "", id):
		c.srv.opts.Audit.Denied(c.conn.actor(), c.api.name, "transactional-id:"+id)
		return txn.Key{}, errForbiddenTransaction
	case c.srv.opts.Transactions == nil:
		return txn.Key{}, errNoTransactions
	}
	return txn.Key{Tenant: caller.Tenant, Incarnation: caller.Incarnation, ID: id}, nil
}

// notInTransaction returns the error for a write outside a transaction. abortable is whether the API version defines
// TRANSACTION_ABORTABLE.
func notInTransaction(abortable bool) error {
	kind := errcode.InvalidTxnState
	if abortable {
		kind = errcode.TransactionAbortable
	}
	return errcode.New(kind, "the partition is not part of an ongoing transaction")
}

// checkPartition returns topicErr, or errNoPartition if t lacks the partition.
func checkPartition(t *metadata.Topic, topicErr error, partition int32) error {
	if topicErr == nil && (partition < 0 || int(partition) >= len(t.Partitions)) {
		return errNoPartition
	}
	return topicErr
}

// offsetsShard returns the partition through which a group takes part in a transaction.
func (c *call) offsetsShard(k groups.Key) []ids.ShardID {
	return []ids.ShardID{{Topic: metadata.GroupsTopicID, Partition: c.srv.opts.Groups.ShardOf(k)}}
}
