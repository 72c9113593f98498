package txn

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// orphanCheckInterval is the time between checks. A transaction is checked if the previous check also found it open.
const orphanCheckInterval = 5 * time.Second

// verdict is a coordinator's view of a transaction that is open in a partition. The highest of all shards applies.
type verdict uint8

const (
	verdictAbort  verdict = iota // unknown or aborted
	verdictCommit                // committed, but the partition has lost the marker
	verdictActive                // the coordinator will write a marker
)

type resolveRequest struct {
	Shard int32
	Open  []replica.OpenTransaction
	Abort bool // abort those that are ongoing
}

// Run periodically ends orphans until ctx is done. An orphan is open in a partition but not at any coordinator, because
// one of the two has lost records.
func (s *Service) Run(ctx context.Context) {
	for {
		if err := s.EndOrphans(ctx); err != nil && ctx.Err() == nil {
			s.logger.Warn("cannot check the open transactions with their coordinators", zap.Error(err))
		}
		if await.Sleep(ctx, orphanCheckInterval) != nil {
			return
		}
	}
}

// oldTransactions returns the transactions that were also open at the previous call, and updates the metrics.
func (s *Service) oldTransactions() (old []replica.OpenTransaction) {
	open := s.node.Records.OpenTransactions()
	if s.node.Offsets != nil {
		open = append(open, s.node.Offsets.OpenTransactions()...)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now, longest := s.opts.Now(), time.Duration(0)
	seen, blocked := map[replica.OpenTransaction]time.Time{}, map[ids.ShardID]bool{}
	for _, o := range open {
		seen[o] = now
		if since, ok := s.firstSeen[o]; ok {
			old, longest = append(old, o), max(longest, now.Sub(since))
			seen[o], blocked[o.Shard] = since, true
		}
	}
	s.firstSeen = seen
	s.metrics.blocked.Set(float64(len(blocked)))
	s.metrics.blockedSeconds.Set(longest.Seconds())
	return old
}

// EndOrphans runs one check of the transactions that were also open at the previous check.
func (s *Service) EndOrphans(ctx context.Context) error {
	old := s.oldTransactions()
	if len(old) == 0 {
		return nil
	}
	verdicts, failure := s.askCoordinators(ctx, old, false)
	for i, v := range verdicts {
		if v == verdictActive {
			continue
		}
		switch err := s.endOpen(ctx, old[i], v == verdictCommit); errcode.Of(err) {
		case errcode.OK:
			s.metrics.orphans.Inc()
			s.logger.Warn("ended a transaction that no coordinator has open", zap.Stringer("shard", old[i].Shard),
				zap.Int64("producer_id", old[i].ProducerID), zap.Bool("committed", v == verdictCommit))
		case errcode.InvalidTxnState: // it ended normally during the check
		default:
			failure = err
		}
	}
	return failure
}

// endOpen writes a marker if o is still open. It raises no epoch, so it fences neither producer nor coordinator.
func (s *Service) endOpen(ctx context.Context, o replica.OpenTransaction, commit bool) error {
	return s.startMarker(ctx, markerTarget{o.Shard, o.LeaderEpoch}, replica.EndTransaction{
		ProducerID: o.ProducerID, ProducerEpoch: o.ProducerEpoch, CoordinatorEpoch: o.CoordinatorEpoch,
		Commit: commit, Start: &o.Start,
	})()
}

// Abort aborts p's open transaction in a partition that this node leads, for an operator. To preserve atomicity, the
// coordinator aborts it in the other partitions too. It returns ErrInvalidState if it is not open or has committed.
func (s *Service) Abort(ctx context.Context, id ids.ShardID, p Producer) error {
	open := slices.DeleteFunc(s.node.Records.OpenTransactions(), func(o replica.OpenTransaction) bool {
		return o.Shard != id || o.ProducerID != p.ID
	})
	switch {
	case len(open) == 0:
		return ErrInvalidState
	case open[0].ProducerEpoch != p.Epoch:
		return ErrFenced
	}
	switch verdicts, err := s.askCoordinators(ctx, open, true); {
	case err != nil:
		return ErrNotAvailable
	case verdicts[0] != verdictAbort:
		return ErrInvalidState
	}
	if err := s.endOpen(ctx, open[0], false); errcode.Of(err) != errcode.InvalidTxnState {
		return err
	}
	return nil // the coordinator's marker arrived first
}

// askCoordinators returns a verdict for each transaction. A partition does not know the transactional ID, so every
// coordinator shard must respond.
func (s *Service) askCoordinators(ctx context.Context, open []replica.OpenTransaction, abort bool) ([]verdict, error) {
	if err := s.EnsureTopic(ctx); err != nil {
		return nil, err
	}
	verdicts := make([]verdict, len(open))
	for p := range int32(metadata.TransactionsPartitions) {
		res, err := leader.Call(ctx, s.leaders, resolveMethod, shardID(p), &resolveRequest{p, open, abort})
		if err != nil || len(res) != len(open) {
			return nil, cmp.Or(err, errBadMessage)
		}
		for i, v := range res {
			verdicts[i] = max(verdicts[i], v)
		}
	}
	return verdicts, nil
}

// resolve returns one shard's verdicts once its state is committed and its leadership is confirmed.
func (c *Coordinator) resolve(req *resolveRequest) ([]verdict, error) {
	if req.Shard < 0 || req.Shard >= metadata.TransactionsPartitions {
		return nil, errBadMessage
	}
	byProducer := map[int64][]int{}
	for i, o := range req.Open {
		byProducer[o.ProducerID] = append(byProducer[o.ProducerID], i)
	}
	verdicts, confirmed := make([]verdict, len(req.Open)), make(chan error, 1)
	err := c.shards.Do(shardID(req.Shard), func(s *shard, tx *projection.Tx) error {
		for _, e := range s.entries {
			writer := e.Marker.ID // Producer may already have a new ID
			if e.State == Ongoing {
				writer = e.Producer.ID
			}
			for _, i := range byProducer[writer] {
				verdicts[i] = max(verdicts[i], s.resolve(tx, e, &req.Open[i], req.Abort))
			}
		}
		tx.Reply(func(err error) { confirmed <- err })
		return nil
	})
	if err == nil {
		err = <-confirmed
	}
	return verdicts, clientError(err)
}

func (s *shard) resolve(tx *projection.Tx, e *entry, o *replica.OpenTransaction, abort bool) verdict {
	switch t := e.Transaction; {
	case t.State == CompleteCommit && t.Bumped && t.Marker.Epoch-1 == o.ProducerEpoch:
		return verdictCommit // only with KIP-890 does the epoch identify the transaction
	case t.lacks(o.Shard):
	case !abort || t.State == PrepareCommit:
		return verdictActive
	case t.State == Ongoing:
		t.fence(t.Producer)
		s.put(tx, e.key, t)
	}
	return verdictAbort
}
