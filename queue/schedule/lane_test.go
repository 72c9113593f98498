package schedule_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// withSecondPartition is a change for changeTopic. The keys that start with "b" belong to that partition.
func withSecondPartition(t *metadata.Topic) { t.Partitions = append(t.Partitions, t.Partitions[0]) }

// runWithTwo is like run for a topic with two partitions.
func runWithTwo(t *testing.T, test func(h, second *harness)) {
	t.Helper()
	run(t, func(h *harness) {
		h.changeTopic(withSecondPartition)
		test(h, h.second)
	})
}

func (h *harness) putKeyed(name, key string, timing schedule.Timing) {
	h.t.Helper()
	_, err := h.s.Put(h.ctx, h.topic, &schedule.Definition{Name: name, Key: key, Timing: timing}, ann)
	h.ok(err)
}

var errOutcomeUnknown = errcode.New(errcode.Unacknowledged, "no response")

// failOnce returns an interceptor that fails its first call.
func failOnce() func([]byte) error {
	var failed atomic.Bool
	return func([]byte) error {
		if failed.Swap(true) {
			return nil
		}
		return errOutcomeUnknown
	}
}

func TestTickGoesToThePartitionOfItsKey(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		h.put("a", every(time.Minute))
		h.put("b", every(time.Minute))
		h.putKeyed("anniversary", "bob", h.once(90*time.Second))
		h.advance(2 * time.Minute)
		h.wantTicks("a@1m0s a@2m0s")
		second.wantTicks("b@1m0s bob@1m30s b@2m0s")
		info := h.get("anniversary")
		h.equal("key and position", []any{info.Definition.Key, info.Partition, info.LastOffset}, "[bob 1 1]")

		// Like the value, the key returns to its default.
		h.putKeyed("b", "ann", every(time.Minute))
		h.advance(time.Minute)
		h.put("b", every(time.Minute))
		h.advance(time.Minute)
		h.equal("ticks of ann", strings.Count(strings.Join(h.ticks(), " "), "ann@3m0s"), 1)
		second.wantTicks("b@1m0s bob@1m30s b@2m0s b@4m0s")
	})
}

func TestScheduleOfVersion3KeepsPartition0UntilItIsGivenAKey(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		h.version = metadata.MetadataV3
		h.changeTopic(withSecondPartition)
		h.put("b", every(time.Minute))
		_, err := h.s.Put(h.ctx, h.topic, &schedule.Definition{Name: "b", Key: "b", Timing: every(time.Minute)}, ann)
		h.wantVersionError(err)
		_, err = h.s.Control(h.ctx, h.topic, "b", schedule.Pause, "")
		h.wantVersionError(err)

		h.version = metadata.MetadataV4
		h.changeTopic(withSecondPartition)
		h.put("b", every(time.Minute))
		h.advance(time.Minute)
		h.put("b", every(2*time.Minute))
		h.restartAfter(2 * time.Minute)
		h.putKeyed("b", "b", every(2*time.Minute))
		h.advance(2 * time.Minute)
		h.wantTicks("b@1m0s b@3m0s")
		second.wantTicks("b@5m0s")
	})
}

func (h *harness) wantVersionError(err error) {
	if h.t.Helper(); err == nil || !strings.Contains(err.Error(), "metadata version 4") {
		h.t.Fatalf("got %v, want an error that asks for metadata version 4", err)
	}
}

func TestCrashAtAnyPointWritesAKeyedTickOnce(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		h.putKeyed("renew", "bob", h.once(time.Second))
		before := h.state.Batches()
		h.advance(time.Second)
		h.stop()
		state, stream, marked := h.state, second.stream, second.stateBatches[0]
		for batches := before; batches <= state.Batches(); batches++ {
			for written := range 2 {
				if written == 1 && batches < marked {
					continue // the tick follows the commit of its mark
				}
				h.state, second.stream = h.prefix(state, batches), h.prefix(stream, written)
				h.restartAfter(time.Second)
				h.equal("ticks", len(second.ticks()), 1)
				h.equal("next tick", h.get("renew").NextMs, 0)
				h.stop()
			}
		}
		h.start()
	})
}

func TestTickIsNotRepeatedInThePartitionThatGrowthGivesItsKey(t *testing.T) {
	run(t, func(h *harness) {
		h.put("b", every(time.Minute))
		h.advance(time.Minute)
		h.stop()
		h.state = h.prefix(h.state, h.stateBatches[0]) // the mark without the progress
		h.changeTopic(withSecondPartition)
		h.restartAfter(time.Second)
		h.advance(time.Minute)
		h.wantTicks("b@1m0s")
		h.second.wantTicks("b@2m0s+1ms")
	})
}

func TestSearchIgnoresTheNameOfAScheduleInAnotherPartition(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		h.put("a", h.once(time.Minute))
		h.put("b", h.once(time.Second))
		fail := failOnce()
		second.intercept(nil, func(batch []byte) error {
			second.produce(recordbatch.BuilderOptions{}, "a", time.Minute)
			return fail(batch)
		})
		h.advance(time.Minute)
		h.wantTicks("a@1m0s")
		second.wantTicks("b@1s")
	})
}

func TestStalledPartitionDelaysOnlyItsOwnSchedules(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		release := make(chan struct{})
		second.intercept(func([]byte) error { <-release; return nil }, nil)
		h.put("a", every(20*time.Minute))
		h.put("b", every(20*time.Minute))
		h.advance(time.Hour)
		h.wantTicks("a@20m0s a@40m0s a@1h0m0s")
		_, err := h.s.Delete(h.ctx, h.topic, "a")
		h.ok(err)
		h.put("b", every(20*time.Minute)) // an application that starts need not wait

		ctx, cancel := context.WithTimeout(h.ctx, time.Second)
		defer cancel()
		_, err = h.s.Control(ctx, h.topic, "b", schedule.Pause, "")
		h.wantError(err, errcode.NotReady, "nothing was changed")
		close(release)
		synctest.Wait()
		second.wantTicks("b@20m0s+40m1s")
	})
}

// unreliableLeaders passes calls to the harness's service, except for those that its fields intercept.
type unreliableLeaders struct {
	schedule.Leaders
	write     func(schedule.Write) error
	searchErr atomic.Pointer[error]
}

func (u *unreliableLeaders) Write(ctx context.Context, w schedule.Write) (schedule.Written, error) {
	if err := u.write(w); err != nil {
		return schedule.Written{}, err
	}
	return u.Leaders.Write(ctx, w)
}

func (u *unreliableLeaders) Search(ctx context.Context, q schedule.Search) (schedule.Found, error) {
	if err := u.searchErr.Load(); err != nil {
		return schedule.Found{}, *err
	}
	return u.Leaders.Search(ctx, q)
}

func (h *harness) useLeaders(u *unreliableLeaders) {
	h.leaders = u
	h.restartAfter(0)
	u.Leaders = h.s
}

func TestWriteThatArrivesAfterTheSearchIsRejected(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		var delayed []schedule.Write
		h.useLeaders(&unreliableLeaders{write: func(w schedule.Write) error {
			delayed = append(delayed, w)
			return errOutcomeUnknown
		}})
		h.put("b", h.once(time.Second))
		h.advance(time.Second)
		_, err := h.s.Delete(h.ctx, h.topic, "b")
		h.ok(err)
		_, err = h.s.Write(h.ctx, delayed[0])
		h.wantError(err, errcode.NotLeader, "overtaken")
		second.wantTicks("")
	})
}

func TestTokenEndsWithItsTermAndItsFence(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		write := func(between func()) error {
			opened, err := h.s.Open(h.ctx, h.topic.Shard(1))
			h.ok(err)
			between()
			b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
			b.Append(0, nil, nil)
			w := schedule.Write{Shard: h.topic.Shard(1), Token: opened.Token}
			w.Batch, _ = b.Build()
			_, err = h.s.Write(h.ctx, w)
			return err
		}
		h.ok(write(func() { h.advance(time.Minute) }))
		h.wantError(write(func() { second.stream = projectiontest.NewLog() }), errcode.NotLeader, "overtaken")
		h.wantError(write(func() { h.advance(time.Hour) }), errcode.NotLeader, "overtaken")
	})
}

func TestLeaderWhoseClockIsBehindDoesNotStampATickEarly(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
		b.Append(0, nil, nil)
		w := schedule.Write{Shard: h.topic.Shard(1), DueMs: h.at(time.Second)}
		w.Batch, _ = b.Build()
		written, err := h.s.Write(h.ctx, w)
		h.equal("timestamp", []any{written.TimestampMs, err, len(second.ticks())}, []any{w.DueMs, nil, 1})
	})
}

func TestSearchWaitsForAWriteWhoseCallerHasGivenUp(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		release := make(chan struct{})
		second.intercept(func([]byte) error { <-release; return nil }, nil)
		u := new(unreliableLeaders)
		u.write = func(w schedule.Write) error {
			ctx, cancel := context.WithTimeout(h.ctx, 10*time.Second)
			defer cancel()
			_, err := h.s.Write(ctx, w)
			return err
		}
		h.useLeaders(u)
		h.put("b", h.once(time.Second))
		h.advance(time.Hour)
		close(release)
		h.advance(time.Minute)
		second.wantTicks("b@1s+59m59s")
	})
}

func TestUnreachablePartitionIsSearchedBeforeItsTickIsRepeatedOrChanged(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		u := &unreliableLeaders{write: func(schedule.Write) error { return nil }}
		u.searchErr.Store(new(error(errcode.New(errcode.NoLeader, "it has no leader"))))
		h.useLeaders(u)
		second.intercept(nil, failOnce())
		h.put("b", h.once(time.Second))
		h.advance(time.Hour)
		h.equal("problem", h.get("b").Problem, "no response")
		ctx, cancel := context.WithTimeout(h.ctx, time.Second)
		defer cancel()
		_, err := h.s.Put(ctx, h.topic, &schedule.Definition{Name: "b", Key: "a", Timing: h.once(time.Second)}, ann)
		h.wantError(err, errcode.NotReady, "nothing was changed")

		u.searchErr.Store(nil)
		h.advance(time.Second)
		second.wantTicks("b@1s")
		h.equal("problem and next tick", []any{h.get("b").Problem, h.get("b").NextMs}, "[ 0]")
	})
}

func TestReplacedLeaderIsNotAskedWhichTicksExist(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		second.confirmErr = errcode.New(errcode.NotLeader, "replaced")
		_, err := h.s.Search(h.ctx, schedule.Search{Shard: h.topic.Shard(1)})
		h.wantError(err, errcode.NotLeader, "replaced")
		_, err = h.s.Locate(h.ctx, schedule.Locate{Shard: h.topic.Shard(1)})
		h.wantError(err, errcode.NotLeader, "replaced")
		_, err = h.s.Open(h.ctx, h.topic.Shard(2))
		h.wantError(err, errcode.NotLeader, "does not know the partition")
	})
}

func TestTickThatANewLeaderOfItsPartitionLacksIsWrittenAgain(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		h.put("b1", h.once(time.Second))
		h.put("b2", h.once(2*time.Second))
		h.advance(2 * time.Second)
		second.stream = h.prefix(second.stream, 1)
		second.epoch++
		second.produce(recordbatch.BuilderOptions{}, "other", 0)
		h.changeTopic(func(t *metadata.Topic) {
			withSecondPartition(t)
			t.Partitions[1].TermStart = ids.LeaderEpoch(1)
		})
		h.advance(time.Minute)
		second.wantTicks("b1@1s b2@2s+3.001s")
	})
}
