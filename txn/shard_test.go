package txn

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// load appends a record for key to the log, and starts a new term that replays it.
func (f *fixture) load(value []byte) {
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	b.Append(time.Now().UnixMilli(), encodeKey(key), value)
	batch, err := b.Build()
	f.want(err, nil)
	f.log.Append(f.t, batch)
	f.failOver()
}

// eachBatch visits the committed batches of the log.
func (f *fixture) eachBatch(visit func(h recordbatch.Header, bytes int)) {
	synctest.Wait()
	f.want(f.log.Replica.Term().Scan(f.t.Context(), func(batch []byte) error {
		h, err := recordbatch.ParseHeader(batch)
		visit(h, len(batch))
		return err
	}), nil)
}

const longIDBytes = 32_000

// initLong creates n IDs of about longIDBytes for the user "long". Each gets the first epoch of its producer ID.
func (f *fixture) initLong(n int) (keys []Key) {
	for i, k := 0, key; len(keys) < n; i++ {
		if k.ID = fmt.Sprint(i, strings.Repeat("x", longIDBytes)); ShardOf(k) == ShardOf(key) {
			f.must(f.Init(f.t.Context(), k, "long", NoProducer, timeoutMs))
			keys = append(keys, k)
		}
	}
	return keys
}

func TestEveryStateExceptCompleteIsSynced(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		for _, commit := range []bool{true, false} {
			f.want(f.Add(ctx, key, f.producer, partitions), nil)
			f.must(f.End(ctx, key, f.producer, commit, false))
			synctest.Wait()
		}
		var got []bool
		f.eachBatch(func(h recordbatch.Header, _ int) { got = append(got, h.AffectsTransaction()) })
		// Empty, and then twice Ongoing, Prepare and Complete.
		if want := []bool{true, true, true, false, true, true, false}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestPartitionThatIsAddedLaterIsStored(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.want(f.Add(ctx, key, f.producer, partitions[:1]), nil)
		f.want(f.Add(ctx, key, f.producer, partitions[1:]), nil)
		f.failOver()
		if got, err := f.Describe(ctx, key); err != nil || !slices.Equal(got.Partitions, partitions) {
			t.Errorf("got %v, %v; want %v", got.Partitions, err, partitions)
		}
	})
}

func TestChargeFollowsTheIDsSizeAndUser(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		a, b := f.account("a"), f.account("b")
		wantUsed := func(wantA, wantB int64) {
			t.Helper()
			if synctest.Wait(); a.Used() != wantA || b.Used() != wantB {
				t.Errorf("the users have %d and %d bytes, want %d and %d", a.Used(), b.Used(), wantA, wantB)
			}
		}
		idle := int64(entryBytes + len(key.Tenant+key.ID+"a"))
		p := f.must(f.Init(ctx, key, "a", NoProducer, timeoutMs))
		wantUsed(idle, 0)
		f.want(f.Add(ctx, key, p, partitions), nil)
		wantUsed(idle+2*entryPartitionBytes, 0)
		f.must(f.Init(ctx, key, "b", NoProducer, timeoutMs))
		wantUsed(0, idle)
		f.log.Resign()
		wantUsed(0, 0)
	})
}

func TestShardKeepsNothingOfAnExpiredID(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		p := f.must(f.Init(ctx, key, "another user", NoProducer, timeoutMs))
		f.want(f.Add(ctx, key, p, partitions), nil)
		f.must(f.End(ctx, key, p, true, false))
		time.Sleep(2 * time.Hour)
		f.want(f.shards.Do(shardID(ShardOf(key)), func(s *shard, _ *projection.Tx) error {
			if len(s.entries)+len(s.counts)+len(s.undecided) > 0 || f.opts.Memory.Used() != 0 {
				t.Errorf("left: %v, %v, %v and %d bytes", s.entries, s.counts, s.undecided, f.opts.Memory.Used())
			}
			return nil
		}), nil)
	}, func(o *Options) { o.IDExpiry = time.Hour })
}

func TestTransactionEndsInAnAccountOverItsLimit(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.want(f.Add(ctx, key, f.producer, partitions[:1]), nil)
		f.account("").Charge(f.account("").Limit())
		f.want(f.Add(ctx, key, f.producer, partitions), ErrMemoryFull)
		f.wantMarker(f.must(f.End(ctx, key, f.producer, true, false)), true)
	})
}

func TestRequestIsRejectedWhileItsUsersWritesArePending(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		long := f.initLong(1)[0]
		f.log.Pause()
		f.want(errorOf(f.Init(ctx, long, "long", NoProducer, timeoutMs)), ErrNotAvailable) // stays pending
		f.want(errorOf(f.Init(ctx, key, "long", NoProducer, timeoutMs)), ErrNotAvailable)
		f.log.Resume()
		f.wantState(Empty, f.producer)
		f.must(f.Init(ctx, key, "long", NoProducer, timeoutMs))
	}, withAccountLimit(1<<20))
}

func TestTimeoutAndExpiryDoNotWaitForEachOther(t *testing.T) {
	for name, expiry := range map[string]time.Duration{"the timeout is first": time.Hour, "the expiry is first": time.Second} {
		t.Run(name, func(t *testing.T) {
			run(t, func(ctx context.Context, f *fixture) {
				start := time.Now()
				idle, _ := f.initNew("")
				f.want(f.Add(ctx, key, f.producer, partitions), nil)
				if time.Sleep(2 * time.Second); f.exists(idle) != (expiry == time.Hour) {
					t.Errorf("the idle ID exists: %t", f.exists(idle))
				}
				f.wantMarker(bumped(f.producer), false)
				testutil.ExpectElapsed(t, start, timeoutMs*time.Millisecond)
			}, func(o *Options) { o.IDExpiry = expiry })
		})
	}
}

// A compaction during the replay can remove the records between two transactions.
func TestReplayedTransactionHasItsOwnTimeout(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.want(f.Add(ctx, key, f.producer, partitions), nil)
		next, err := f.Describe(ctx, key)
		f.want(err, nil)
		time.Sleep(10 * time.Second)
		start := time.Now()
		next.StartedAt = start.UnixMilli()
		f.load(encodeValue(&next))
		f.wantMarker(bumped(f.producer), false)
		testutil.ExpectElapsed(t, start, timeoutMs*time.Millisecond)
	})
}

func TestShardWithAMalformedRecordIsUnavailable(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.load([]byte{recordVersion})
		f.want(errorOf(f.Describe(ctx, key)), ErrNotAvailable)
	})
}

// A log rejects a batch that is too large. The shard would then load again and repeat the same work.
func TestBulkWorkIsSplitIntoBatches(t *testing.T) {
	const batchBytes = 1 << 20
	for name, work := range map[string]func(context.Context, *fixture, []Key){
		"timeouts": func(ctx context.Context, f *fixture, keys []Key) {
			f.unreachable.Store(true)
			for _, k := range keys {
				state, err := f.Describe(ctx, k)
				f.want(err, nil)
				f.want(f.Add(ctx, k, state.Producer, partitions), nil)
			}
			time.Sleep(timeoutMs * time.Millisecond)
		},
		"expiry": func(_ context.Context, f *fixture, _ []Key) { time.Sleep(f.opts.IDExpiry) },
		"early expiry": func(_ context.Context, f *fixture, _ []Key) {
			time.Sleep(minIdleTime)
			f.expiry.expire(f.expiry.idleIDs(budget.Owner{Tenant: key.Tenant, User: "long"}))
		},
		"deleted tenant": func(_ context.Context, f *fixture, _ []Key) { f.purge(key.Incarnation + 1) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(ctx context.Context, f *fixture) {
				work(ctx, f, f.initLong(batchBytes/longIDBytes+4))
				largest := 0
				f.eachBatch(func(_ recordbatch.Header, bytes int) { largest = max(largest, bytes) })
				if largest < batchBytes/2 || largest > batchBytes+2*longIDBytes {
					t.Errorf("the largest batch has %d bytes, want about %d", largest, batchBytes)
				}
			}, withoutMemoryLimit, func(o *Options) { o.IDExpiry = 2 * minIdleTime })
		})
	}
}

func TestMarkersOfAnEarlierTermDoNotCompleteTheTransaction(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.delayMarkers(time.Minute)
		f.want(f.Add(ctx, key, f.producer, partitions), nil)
		f.must(f.End(ctx, key, f.producer, true, false))
		time.Sleep(time.Minute / 2)
		f.failOver()
		time.Sleep(time.Minute / 2)
		f.wantState(PrepareCommit, f.producer)
		time.Sleep(time.Minute / 2)
		f.wantState(CompleteCommit, f.producer)
	})
}

func TestRetryOfMarkersRemembersEarlierResults(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		var attempts [][]ids.ShardID
		f.opts.WriteMarkers = func(_ context.Context, _ replica.EndTransaction, to []ids.ShardID) ([]ids.ShardID, error) {
			if attempts = append(attempts, to); len(attempts) == 1 {
				return to[1:], errEpochLost // the first partition has a later epoch, and the second is unreachable
			}
			return nil, nil
		}
		f.want(f.Add(ctx, key, f.producer, partitions), nil)
		f.must(f.End(ctx, key, f.producer, true, false))
		if p := f.must(f.Init(ctx, key, "", NoProducer, timeoutMs)); p.ID == f.producer.ID {
			t.Errorf("got %v, which the first partition would reject", p)
		}
		if want := [][]ids.ShardID{partitions, partitions[1:]}; !slices.EqualFunc(attempts, want, slices.Equal) {
			t.Errorf("the markers were sent to %v, want %v", attempts, want)
		}
	})
}

// A partition recognizes a delayed marker by these two numbers.
func TestMarkersHaveTheirTermsEpochAndARisingSerial(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		next := func() replica.EndTransaction {
			f.want(f.Add(ctx, key, f.producer, partitions), nil)
			f.must(f.End(ctx, key, f.producer, true, false))
			defer synctest.Wait()
			return <-f.markers
		}
		first, second := next(), next()
		if first.Serial <= 0 || second.Serial <= first.Serial || second.CoordinatorEpoch != first.CoordinatorEpoch {
			t.Errorf("got %+v and then %+v in one term", first, second)
		}
		f.failOver()
		if third := next(); third.CoordinatorEpoch <= second.CoordinatorEpoch {
			t.Errorf("got %+v, and %+v in the next term", second, third)
		}
	})
}
