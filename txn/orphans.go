package txn

import (
	"cmp"
	"context"
	"slices"
	"sync"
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
	verdictUnknown verdict = iota // no transactional ID has the producer ID
	verdictAbort                  // aborted, or not open in this partition
	verdictCommit                 // committed, but the partition has lost the marker
	verdictActive                 // the coordinator will write a marker
)

// anyCoordinator stands for a coordinator shard that is not known yet.
const anyCoordinator = -1

// suspect is a transaction that may be an orphan.
type suspect struct {
	replica.OpenTransaction
	since       time.Time // when a check first found it open
	coordinator int32     // the shard that has its producer ID, or anyCoordinator
}

type resolveRequest struct {
	Shard int32
	Open  []replica.OpenTransaction
	Abort bool // abort those that are ongoing
}

// Run periodically ends orphans until ctx is done. An orphan is open in a partition but not at any coordinator, because
// one of the two has lost records. Run also deletes the transactional IDs of deleted tenants.
func (s *Service) Run(ctx context.Context) {
	for {
		s.purgeDeletedTenants(s.node.Image())
		if err := s.EndOrphans(ctx); err != nil && ctx.Err() == nil {
			s.logger.Warn("cannot check the open transactions with their coordinators", zap.Error(err))
		}
		if await.Sleep(ctx, orphanCheckInterval) != nil {
			return
		}
	}
}

// oldTransactions returns the transactions that were also open at the previous call, and updates the metrics.
func (s *Service) oldTransactions() (old []*suspect) {
	open := s.node.Records.OpenTransactions()
	if s.node.Offsets != nil {
		open = append(open, s.node.Offsets.OpenTransactions()...)
	}
	now, longest := s.opts.Now(), time.Duration(0)
	seen, blocked := map[replica.OpenTransaction]*suspect{}, map[ids.ShardID]bool{}
	for _, o := range open {
		if known := s.suspects[o]; known != nil {
			old, longest = append(old, known), max(longest, now.Sub(known.since))
			seen[o], blocked[o.Shard] = known, true
		} else {
			seen[o] = &suspect{o, now, anyCoordinator}
		}
	}
	s.suspects = seen
	s.metrics.blocked.Set(float64(len(blocked)))
	s.metrics.blockedSeconds.Set(longest.Seconds())
	return old
}

// EndOrphans runs one check of the transactions that were also open at the previous check. An error concerns only
// some of them, and the others have been checked.
func (s *Service) EndOrphans(ctx context.Context) error {
	s.checkMu.Lock()
	defer s.checkMu.Unlock()
	old := s.oldTransactions()
	if len(old) == 0 {
		return nil // askCoordinators would create the transactions topic, even in a cluster that never uses it
	}
	verdicts, failure := s.askCoordinators(ctx, old, false)
	for i, v := range verdicts {
		if v == verdictActive || v == verdictUnknown {
			continue
		}
		switch err := s.endOpen(ctx, old[i].OpenTransaction, v == verdictCommit); errcode.Of(err) {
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
	target := &suspect{OpenTransaction: open[0], coordinator: anyCoordinator}
	switch verdicts, err := s.askCoordinators(ctx, []*suspect{target}, true); {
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

// askCoordinators returns a verdict for each transaction, and records its coordinator. A partition does not know the
// transactional ID, so the first request goes to every shard. verdictUnknown means that the transaction must stay open.
// The error is that of a shard whose response could have decided such a transaction.
func (s *Service) askCoordinators(ctx context.Context, open []*suspect, abort bool) (_ []verdict, failure error) {
	if err := s.EnsureTopic(ctx); err != nil {
		return nil, err
	}
	var calls [metadata.TransactionsPartitions]resolveCall
	var wg sync.WaitGroup
	for p := range int32(len(calls)) {
		call, req := &calls[p], &resolveRequest{Shard: p, Abort: abort}
		for i, o := range open {
			if o.coordinator == anyCoordinator || o.coordinator == p {
				call.indexes, req.Open = append(call.indexes, i), append(req.Open, o.OpenTransaction)
			}
		}
		if len(req.Open) > 0 {
			wg.Go(func() { call.verdicts, call.err = leader.Call(ctx, s.leaders, resolveMethod, shardID(p), req) })
		}
	}
	wg.Wait()

	verdicts, denials, errs := make([]verdict, len(open)), make([]int, len(open)), make([]error, len(open))
	for p, call := range calls {
		for j, i := range call.indexes {
			switch {
			case call.err != nil || len(call.verdicts) != len(call.indexes):
				// A call to this node returns verdicts even with an error. They may rest on a state that is lost.
				errs[i] = cmp.Or(call.err, errBadMessage)
			case call.verdicts[j] == verdictUnknown:
				denials[i]++
			case call.verdicts[j] > verdicts[i]:
				// A producer ID belongs to one transactional ID, so the shards that did not respond cannot have it.
				verdicts[i], open[i].coordinator = call.verdicts[j], int32(p)
			}
		}
	}
	for i, o := range open {
		switch {
		case verdicts[i] != verdictUnknown:
		case denials[i] == len(calls):
			verdicts[i] = verdictAbort
		case errs[i] != nil:
			failure = errs[i] // that shard may have the transaction open, or may have committed it
		default:
			o.coordinator = anyCoordinator // it no longer has the producer ID, so the next check asks every shard
		}
	}
	return verdicts, failure
}

// resolveCall is the part of askCoordinators that concerns one shard.
type resolveCall struct {
	indexes  []int // of the transactions in the request
	verdicts []verdict
	err      error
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
			// Even without a transaction, the entry shows that no other shard can have one with its producer ID.
			for _, i := range byProducer[e.Producer.ID] {
				verdicts[i] = max(verdicts[i], verdictAbort)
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
		// This coordinator will send the partition no marker, so its readers would stay blocked.
	case !abort || t.State == PrepareCommit:
		// Even an operator cannot abort a decided commit, because other partitions may already show its records.
		return verdictActive
	case t.State == Ongoing:
		t.fence(t.Producer)
		s.put(tx, e.key, t)
	}
	return verdictAbort
}
