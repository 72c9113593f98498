package broker

import (
	"cmp"
	"context"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/replica"
)

// Verification permits a transactional batch during one term. See log.Verification.
type Verification struct {
	term *replica.Term
	log  log.Verification
}

// TransactionTag is a comparable value that tells the transactions of one producer epoch apart, as long as the shard
// has stored no batch of that epoch. Once it has, the producer's sequence reveals any gap, and the tag no longer
// changes at the end of a transaction.
type TransactionTag struct {
	// firstEpoch identifies the leader's term. Another leader may have written a marker, which markerEnd would not show.
	firstEpoch ids.LeaderEpoch
	markerEnd  ids.Offset
}

// Tag returns the tag of the transaction in which v began, or the zero tag if no verification was needed.
func (v Verification) Tag() TransactionTag {
	if v.term == nil {
		return TransactionTag{}
	}
	return TransactionTag{firstEpoch: v.term.FirstEpoch(), markerEnd: v.log.MarkerEnd()}
}

// mismatch returns the error for using v in another term.
func (v Verification) mismatch() error {
	if v.term == nil {
		return ErrTransactional
	}
	return errcode.New(errcode.NotEnoughReplicas, "broker: the leader changed while the transaction was verified")
}

// BeginVerification returns the Verification for a producer's next transactional batch. If needed is true, the caller
// must confirm with the coordinator that the transaction includes the shard before it appends the batch.
func (s *Shard) BeginVerification(producerID int64, epoch int16) (v Verification, needed bool) {
	if s.log != nil {
		v.term = s.term
		v.log, needed = s.log.BeginVerification(producerID, epoch)
	}
	return v, needed
}

// WriteMarker appends a transaction marker to a shard that this node leads in the given epoch. wait blocks until the
// marker is as durable as a batch with acks=all.
func (b *Broker) WriteMarker(
	ctx context.Context, id ids.ShardID, epoch ids.LeaderEpoch, marker replica.EndTransaction,
) (wait func() error, _ error) {
	s, err := b.leaders.latestShard(id)
	if err != nil {
		return nil, err
	}
	if s.Topic().ReadOnly() {
		// A producer can add the partition to its transaction, but cannot have written to it. An error would keep the
		// coordinator from ever ending that transaction.
		return func() error { return nil }, s.CheckEpoch(epoch)
	}
	level, err := s.checkProducible(true)
	if err := cmp.Or(s.CheckEpoch(epoch), err); err != nil {
		return nil, err
	}
	res, err := s.term.Append(log.AppendInput{End: &marker})
	if err != nil {
		return nil, err
	}
	s.Commit(false)
	return func() error {
		return s.block(ctx, s.term.Await, &Waiter{Until: res.Next, Level: level}, ErrQuorumTimeout)
	}, nil
}

// OpenTransactions returns the open transactions of the shards that this node leads. It omits mirrored topics, whose
// transactions only the source can end.
func (b *Broker) OpenTransactions() (open []replica.OpenTransaction) {
	for _, s := range b.registry.all() {
		if s.log == nil || s.Topic().ReadOnly() {
			continue
		}
		epoch := s.replica.Epoch()
		if !s.isServing() {
			continue
		}
		for _, p := range s.log.OpenTransactions() {
			open = append(open, replica.OpenTransaction{
				Shard: s.id, LeaderEpoch: epoch, ProducerID: p.ID, ProducerEpoch: p.Epoch,
				CoordinatorEpoch: max(p.CoordinatorEpoch, 0), Start: p.TxnStart,
			})
		}
	}
	return open
}
