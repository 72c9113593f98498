package groups

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// markerRetention is how long a shard remembers a producer's latest marker, to reject delayed copies of it.
const markerRetention = 15 * time.Minute

var (
	errTxnEnded      = errcode.New(errcode.InvalidTxnState, "groups: the transaction is not open")
	errTxnOpen       = errcode.New(errcode.CoordinatorNotAvailable, "groups: the previous transaction is still open")
	errProducerEpoch = errcode.New(errcode.InvalidProducerEpoch, "groups: stale producer epoch")
	errMarkerArrived = errcode.New(errcode.CoordinatorNotAvailable, "groups: a marker arrived during verification")
	errTxnFenced     = errcode.New(errcode.TransactionCoordinatorFenced, "groups: stale coordinator epoch")
)

// TxnCommitRequest is a Kafka TxnOffsetCommit request.
type TxnCommitRequest struct {
	CommitRequest
	ProducerID    int64
	ProducerEpoch int16
	// Verify confirms that the producer's transaction includes the group's shard. It may block.
	Verify func() (coordinatorEpoch int32, _ error)
}

// CommitInTransaction stores offsets that take effect when their transaction commits, and blocks until they are
// durable. Its results are those of Commit and r.Verify. The member is checked only if r names one (KIP-447).
func (c *Coordinator) CommitInTransaction(r *TxnCommitRequest) (itemErrs []error, err error) {
	if itemErrs, err = c.verifyAndCommit(r); errors.Is(err, errMarkerArrived) {
		itemErrs, err = c.verifyAndCommit(r) // the marker usually belongs to the previous transaction
	}
	c.metrics.commitDone(err)
	return itemErrs, err
}

func (c *Coordinator) verifyAndCommit(r *TxnCommitRequest) (itemErrs []error, _ error) {
	var verified *shard
	var markers uint64
	if err := c.visit(shardOf(r.Key), func(s *shard) { verified, markers = s, s.txns.markers }); err != nil {
		return nil, err
	}
	coordinatorEpoch, err := r.Verify()
	if err != nil {
		return nil, err
	}
	result := make(chan error, 1)
	err = c.do(r.Key, func(s *shard) error {
		if s != verified || s.txns.forgotten > markers {
			// A reload or an expiry may have erased a marker that arrived during the verification. Offsets that
			// follow their marker would stay open, and the producer's next transaction could commit them.
			return ErrNotAvailable
		}
		if err := s.checkTxnCommitLocked(r, markers); err != nil {
			return err
		}
		itemErrs = s.queueTxnCommitLocked(r, coordinatorEpoch)
		s.tx.Reply(func(err error) { result <- err })
		return nil
	})
	if err == nil {
		err = clientError(<-result)
	}
	return itemErrs, err
}

// checkTxnCommitLocked validates r, whose verification began after the given number of markers.
func (s *shard) checkTxnCommitLocked(r *TxnCommitRequest, markers uint64) error {
	switch p := s.txns.producers[r.ProducerID]; {
	case p == nil:
	case r.ProducerEpoch < p.epoch:
		return errProducerEpoch
	case p.lastMarker > markers:
		// That marker may have ended the transaction that was verified.
		return errMarkerArrived
	case p.offsets > 0 && r.ProducerEpoch != p.epoch:
		// The earlier epoch's marker is still missing. The offsets of two transactions must not share one outcome.
		return errTxnOpen
	}
	if err := checkCommitKeys(s.findLocked(r.Key), &r.CommitRequest); err != nil {
		return err
	}
	var bytes int64
	if p := s.txns.producers[r.ProducerID]; p == nil || !slices.Contains(p.groups, r.Key) {
		bytes = groupCost(r.Key)
	}
	for i := range r.Offsets {
		bytes += txnOffsetCost(r.Key, r.Offsets[i].Metadata)
	}
	a := s.c.accountOf(r.Key, r.User)
	if !a.offsets.Admit(bytes) {
		return ErrOffsetMemoryFull
	}
	if err := s.admitCommitLocked(&r.CommitRequest); err != nil {
		return err
	}
	switch e := s.findLocked(r.Key); {
	case e == nil && r.Generation >= 0:
		return ErrGroupNotFound
	case e == nil && !s.c.admitGroup(a, r.Key):
		return ErrTooManyGroups
	case e != nil && (r.Generation >= 0 || r.MemberID != "" || e.share != nil):
		err := s.checkCommitLocked(e, &r.CommitRequest)
		if errors.Is(err, ErrRebalanceInProgress) { // the generation is current, and producers do not expect this
			return nil
		}
		return err
	}
	return nil
}

func (s *shard) queueTxnCommitLocked(r *TxnCommitRequest, coordinatorEpoch int32) []error {
	p, itemErrs := s.txnProducerLocked(r.ProducerID), s.checkOffsets(r.Offsets)
	if p.epoch = r.ProducerEpoch; coordinatorEpoch > p.coordinatorEpoch {
		p.coordinatorEpoch, p.serial = coordinatorEpoch, 0
	}
	p.setAccount(s.c.accountOf(r.Key, r.User))
	for i, in := range r.Offsets {
		if itemErrs[i] != nil {
			continue
		}
		o := offset{offset: in.Offset, committedAt: s.c.opts.stampMs(), leaderEpoch: in.LeaderEpoch}
		o.setExtra([]byte(in.Metadata), -1)
		tp := TopicPartition{Topic: in.Topic, Partition: in.Partition}
		s.value = appendTxnOffsetValue(s.value[:0], p, &o)
		at := s.putTxnRecordLocked(r.Key, tp, r.ProducerID, s.value)
		s.setTxnOffsetLocked(r.Key, tp, txnOffset{o, r.ProducerID}, at)
	}
	return itemErrs
}

// ConfirmStable is like Confirm, but also returns the partitions whose offsets an open transaction may change.
func (c *Coordinator) ConfirmStable(k Key) (unstable []TopicPartition, _ error) {
	result := make(chan error, 1)
	if err := c.do(k, func(s *shard) error {
		unstable = s.txns.partitions(k)
		s.tx.Reply(func(err error) { result <- err }) // a marker's offsets may not be applied yet
		return nil
	}); err != nil {
		return nil, err
	}
	return unstable, clientError(<-result)
}

// WriteMarker commits or discards a producer's transactional offsets in a shard that this node leads in the given
// epoch. It rejects stale markers as a log does. wait blocks until the result is durable, or for Options.CommitTimeout.
func (c *Coordinator) WriteMarker(
	_ context.Context, id ids.ShardID, epoch ids.LeaderEpoch, m replica.EndTransaction,
) (wait func() error, err error) {
	if id.Partition < 0 || id.Partition >= metadata.GroupsPartitions {
		return nil, ErrNotCoordinator
	}
	result := make(chan error, 1)
	unavailable := c.visit(id.Partition, func(s *shard) {
		if s.term.Bounds().Epoch != epoch {
			// The marker may be a delayed copy from an earlier term, whose serials this term does not know.
			err = ErrNotCoordinator
		} else if err = s.txnProducerLocked(m.ProducerID).checkMarker(&m); err == nil {
			s.endTxnLocked(&m)
			s.tx.Reply(func(err error) { result <- err })
		}
	})
	return func() error { return clientError(<-result) }, cmp.Or(unavailable, err)
}

func (p *txnProducer) checkMarker(m *replica.EndTransaction) error {
	switch open := p.offsets > 0; {
	case m.Start != nil && (!open || p.start != *m.Start):
		// The transaction that was taken for an orphan has ended, and its verdict does not apply to a later one.
		return errTxnEnded
	case m.ProducerEpoch < p.epoch, m.Bumped && m.ProducerEpoch == p.epoch && open:
		// A bumped marker ends the epoch before its own, so offsets in its own epoch belong to the next transaction.
		return errProducerEpoch
	case m.CoordinatorEpoch < p.coordinatorEpoch:
		return errTxnFenced
	case m.CoordinatorEpoch == p.coordinatorEpoch && 0 < m.Serial && m.Serial <= p.serial && open:
		// This is a copy of an earlier transaction's marker. In the classic flow, only the serial shows that.
		return errTxnEnded
	}
	return nil
}

// endTxnLocked queues the effects of a marker as one batch.
func (s *shard) endTxnLocked(m *replica.EndTransaction) {
	p := s.txnProducerLocked(m.ProducerID)
	// A delayed marker must not lower the serial, or a copy of a later marker could end the next transaction.
	if m.CoordinatorEpoch > p.coordinatorEpoch || m.Serial > p.serial {
		p.coordinatorEpoch, p.serial = m.CoordinatorEpoch, m.Serial
	}
	s.txns.markers++
	p.epoch, p.lastMarker, p.endedAt = m.ProducerEpoch, s.txns.markers, s.tx.Now()
	for _, k := range p.groups {
		for _, tp := range s.txns.partitions(k) {
			switch i := s.txns.find(k, tp, m.ProducerID); {
			case i < 0:
			case m.Commit:
				s.commitTxnOffsetLocked(k, p.account.user, tp, i)
			default:
				s.deleteTxnOffsetLocked(k, tp, m.ProducerID)
			}
		}
	}
}

// commitTxnOffsetLocked commits a partition's transactional offset at index i, which supersedes the earlier ones.
func (s *shard) commitTxnOffsetLocked(k Key, user string, tp TopicPartition, i int) {
	e := s.findLocked(k)
	if e == nil { // the transaction is decided, so no limit applies
		e = s.addLocked(k, s.c.accountOf(k, user))
	}
	s.queueOffsetLocked(e, tp.Topic, tp.Partition, &s.txns.offsets[k][tp][i].offset)
	for ; i >= 0; i-- {
		s.deleteTxnOffsetLocked(k, tp, s.txns.offsets[k][tp][i].producer)
	}
}

// OpenTransactions returns the transactions that have offsets in the loaded shards.
func (c *Coordinator) OpenTransactions() (open []replica.OpenTransaction) {
	c.eachShard(func(s *shard) {
		for id, p := range s.txns.producers {
			if p.offsets > 0 {
				open = append(open, replica.OpenTransaction{
					Shard: ids.ShardID{Topic: metadata.GroupsTopicID, Partition: s.index}, LeaderEpoch: s.term.Bounds().Epoch,
					ProducerID: id, ProducerEpoch: p.epoch, CoordinatorEpoch: p.coordinatorEpoch, Start: p.start,
				})
			}
		}
	})
	return open
}

func (s *shard) expireTxnProducersLocked() {
	for id, p := range s.txns.producers {
		if p.offsets == 0 && s.tx.Now().Sub(p.endedAt) > markerRetention {
			delete(s.txns.producers, id)
			s.txns.forgotten = max(s.txns.forgotten, p.lastMarker)
			p.charge(-p.bytes)
		}
	}
}
