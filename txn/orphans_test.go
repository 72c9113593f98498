package txn

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// runInBackground calls Run until stop is called.
func (s *serviceFixture) runInBackground(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { s.Run(ctx) })
	synctest.Wait()
	return func() {
		cancel()
		wg.Wait()
	}
}

func TestRunAbortsAnOrphanAtItsSecondCheck(t *testing.T) {
	runService(t, func(ctx context.Context, s *serviceFixture, _ *fixture) {
		s.open = []replica.OpenTransaction{
			{Shard: partitions[0], LeaderEpoch: 2, ProducerID: 99, ProducerEpoch: 3, CoordinatorEpoch: 5, Start: 6},
		}
		start := time.Now()
		defer s.runInBackground(ctx)()
		// The marker fences nothing, and can end only this transaction.
		want := replica.EndTransaction{ProducerID: 99, ProducerEpoch: 3, CoordinatorEpoch: 5, Start: new(ids.Offset(6))}
		if diff := cmp.Diff(want, <-s.fixture.markers); diff != "" || *s.target.Load() != (markerTarget{partitions[0], 2}) {
			t.Errorf("got a marker for %v:\n%s", s.target.Load(), diff)
		}
		testutil.ExpectElapsed(t, start, orphanCheckInterval)
	})
}

func TestRunAbortsTheTransactionsOfADeletedTenant(t *testing.T) {
	runService(t, func(ctx context.Context, s *serviceFixture, f *fixture) {
		s.open = nil
		s.changeImage(func(b *metadata.Builder) { b.SetLastTenantDeletion(key.Incarnation + 1) })
		defer s.runInBackground(ctx)()
		f.wantState(CompleteAbort, bumped(f.producer))
		f.wantMarker(bumped(f.producer), false)
	})
}

func TestOrphanedOffsetsAreAborted(t *testing.T) {
	runService(t, func(ctx context.Context, s *serviceFixture, f *fixture) {
		offsets := s.addOffsets()
		offsets.open = []replica.OpenTransaction{{Shard: ids.ShardID{Topic: metadata.GroupsTopicID}, ProducerID: 99}}
		f.want(s.EndOrphans(ctx), nil)
		f.want(s.EndOrphans(ctx), nil)
		offsets.fixture.wantMarker(Producer{ID: 99}, false)
	})
}

func TestCheckWithoutOpenTransactionsDoesNotCreateTheTopic(t *testing.T) {
	runService(t, func(ctx context.Context, s *serviceFixture, f *fixture) {
		errCreating := errors.New("creating the topic")
		s.node.EnsureTopic = func(context.Context) error { return errCreating }
		f.want(s.EndOrphans(ctx), errCreating)
		s.open = nil
		f.want(s.EndOrphans(ctx), nil)
	})
}

func TestOrphanIsCommittedOnlyIfItsEpochIdentifiesACommit(t *testing.T) {
	for name, c := range map[string]struct {
		commit, bump bool
		epoch        int16 // of the orphan; the producer's latest transaction has epoch 1
		want         bool
	}{
		"the committed transaction":                 {commit: true, bump: true, epoch: 1, want: true},
		"the aborted transaction":                   {bump: true, epoch: 1},
		"an earlier transaction":                    {commit: true, bump: true},
		"an earlier one than a classic transaction": {commit: true},
	} {
		t.Run(name, func(t *testing.T) {
			runService(t, func(ctx context.Context, s *serviceFixture, f *fixture) {
				p := f.must(s.End(ctx, key, f.producer, false, true))
				f.wantMarker(p, false)
				f.want(s.Add(ctx, key, p, partitions), nil)
				f.wantMarker(f.must(s.End(ctx, key, p, c.commit, c.bump)), c.commit)
				f.want(s.AwaitMarkers(ctx, ShardOf(key)), nil)
				s.open[0].ProducerEpoch, s.open[0].Start = c.epoch, 1
				f.want(s.EndOrphans(ctx), nil)
				f.want(s.EndOrphans(ctx), nil)
				f.wantMarker(Producer{p.ID, c.epoch}, c.want)
			})
		})
	}
}

// The coordinator may have a successor that has the transaction open.
func TestVerdictOfACoordinatorThatCannotCommitEndsNothing(t *testing.T) {
	for _, coordinator := range []ids.BrokerID{localBroker, remoteBroker} {
		runService(t, func(ctx context.Context, s *serviceFixture, f *fixture) {
			s.putTopic(metadata.TransactionsTopicID, metadata.TransactionsPartitions, coordinator)
			s.open[0].Shard = ids.ShardID{Topic: ids.TopicID{2}} // not part of the transaction
			f.want(s.EndOrphans(ctx), nil)
			s.logs[ShardOf(key)].Pause()
			f.want(s.Add(ctx, key, f.producer, []ids.ShardID{{Topic: ids.TopicID{3}}}), ErrNotAvailable)
			time.AfterFunc(time.Second, s.logs[ShardOf(key)].Resign)
			if err := s.EndOrphans(ctx); !sameRemoteError(err, ErrNotCoordinator) {
				t.Errorf("got %v, want %v", err, ErrNotCoordinator)
			}
		})
	}
}

func TestResponseWithoutAVerdictEndsNothing(t *testing.T) {
	runService(t, func(ctx context.Context, s *serviceFixture, f *fixture) {
		defer resolveMethod.Handle(s.node.RPC, func(context.Context, ids.NodeID, *resolveRequest) ([]verdict, error) {
			return nil, nil
		})()
		f.want(s.EndOrphans(ctx), errBadMessage)
	})
}

func TestResolveChecksTheShard(t *testing.T) {
	runService(t, func(_ context.Context, s *serviceFixture, f *fixture) {
		const last = metadata.TransactionsPartitions - 1
		for shard, want := range map[int32]error{-1: errBadMessage, 0: nil, last: nil, last + 1: errBadMessage} {
			f.want(errorOf(s.resolve(&resolveRequest{Shard: shard})), want)
		}
	})
}

func TestAbortMustNameAnOpenTransaction(t *testing.T) {
	runService(t, func(ctx context.Context, s *serviceFixture, f *fixture) {
		f.want(s.Abort(ctx, partitions[1], f.producer), ErrInvalidState)
		f.want(s.Abort(ctx, partitions[0], Producer{ID: 99}), ErrInvalidState)
		f.want(s.Abort(ctx, partitions[0], bumped(f.producer)), ErrFenced)
		f.wantState(Ongoing, f.producer)

		f.want(s.Abort(ctx, partitions[0], f.producer), nil)
		f.wantState(CompleteAbort, bumped(f.producer))
		for range 2 { // from the coordinator and from the partition, in either order
			if m := <-f.markers; m.Commit || m.ProducerID != f.producer.ID {
				t.Errorf("got marker %+v", m)
			}
		}
	})
}

func TestAbortSucceedsOnlyIfThePartitionHasAMarker(t *testing.T) {
	runService(t, func(ctx context.Context, s *serviceFixture, f *fixture) {
		orphan := Producer{ID: 99}
		s.open[0].ProducerID = orphan.ID
		for result, want := range map[error]error{
			nil: nil,
			errcode.New(errcode.InvalidTxnState, "another marker arrived first"): nil,
			replica.ErrClosed: replica.ErrClosed,
		} {
			s.reject = result
			f.want(s.Abort(ctx, partitions[0], orphan), want)
			f.wantMarker(orphan, false)
		}
		s.resignAnotherShard() // which may have committed the transaction
		f.want(s.Abort(ctx, partitions[0], orphan), ErrNotAvailable)
	})
}
