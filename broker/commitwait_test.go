package broker

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// A shard with blocked syncs writes at most Options.CommitConcurrency publishes and does not block other shards.
func TestUncommittedPublishesAreLimited(t *testing.T) {
	runWithFakeTime(t, log.SyncOnCommit, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addStream(t, "t", "s", true, 1)
		other := tb.meta.addStream(t, "t", "memory", false, 1)
		s := tb.shard(t, topic, 0)
		unblock := tb.b.opts.Shared.FS.(*gateFS).blockSyncs()
		var all []resultChan
		for i := range 10 {
			all = append(all, tb.publish(t, s, OnCommit, fmt.Sprint(i)))
		}
		synctest.Wait()
		if end := s.Bounds().End; end != 3 {
			t.Errorf("%d written while nothing is committed, want 3", end)
		}
		if r := <-tb.publish(t, tb.shard(t, other, 0), OnAccept, "x"); r.Err != nil {
			t.Errorf("another shard: %v", r.Err)
		}
		unblock()
		for i, a := range all {
			if r := <-a; r.Err != nil || r.Offset != ids.Offset(i) {
				t.Errorf("publish %d: %+v", i, r)
			}
		}
	}, func(o *Options) { o.CommitConcurrency = 3 })
}

func TestCommitRacingTimeoutCompletesOnce(t *testing.T) {
	for round := range 50 {
		runWithFakeTime(t, log.SyncOnCommit, func(t *testing.T, tb *testBroker) {
			s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
			unblock := tb.b.opts.Shared.FS.(*gateFS).blockSyncs()
			time.AfterFunc(10*time.Second, unblock)
			var all []resultChan
			for i := range 1 + round%7 {
				all = append(all, tb.publish(t, s, OnCommit, fmt.Sprint(i)))
			}
			for i, a := range all {
				if r := <-a; r.Err != nil && errcode.Of(r.Err) != errcode.Unacknowledged ||
					r.Err == nil && r.Offset != ids.Offset(i) {
					t.Errorf("publish %d: %+v", i, r)
				}
			}
			if off := tb.mustPublish(t, s, "after"); off != ids.Offset(len(all)) {
				t.Errorf("next publish got offset %d", off)
			}
		}, func(o *Options) { o.AckWait = 10 * time.Second })
	}
}

// A publish can stall between starting its timeout and registering its wait, for example on a replica's lock.
func TestCommitTimeoutThatExpiresBeforeTheWaitStarts(t *testing.T) {
	runWithFakeTime(t, log.SyncOnCommit, func(t *testing.T, tb *testBroker) {
		s, timeouts := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0), &tb.b.writes.leaderTimeouts
		result := make(resultChan, 1)
		p := &Publication{Shard: s, mode: OnCommit, Done: func(_ *Publication, r PublishResult) { result <- r }}
		p.commit = commitWait{waiter: Waiter{Until: 1, Notify: p.onCommit}, timeouts: timeouts}
		tb.b.writes.scheduler.AddUncommitted(&s.queue, 1)
		timeouts.add(p)
		time.Sleep(timeouts.timeout + time.Second)
		if waiting, err := s.Wait(&p.commit.waiter); !waiting {
			t.Fatal(err)
		}
		select {
		case r := <-result:
			if errcode.Of(r.Err) != errcode.Unacknowledged {
				t.Errorf("unexpected result %+v", r)
			}
		case <-time.After(time.Second):
			t.Error("the publish did not time out")
		}
	})
}

// A publish that times out reports an unknown outcome, and its records can still commit later.
func TestCommitTimeout(t *testing.T) {
	for _, tc := range []struct {
		name   string
		level  metadata.Consistency
		change func(*Options)
		after  time.Duration
		want   errcode.Kind
	}{
		{"leader", metadata.ConsistencyLeader, func(*Options) {}, 5500 * time.Millisecond, errcode.Unacknowledged},
		{"leader_with_a_longer_wait", metadata.ConsistencyLeader, func(o *Options) {
			o.AckWait = 8 * time.Second
		}, 8 * time.Second, errcode.Unacknowledged},
		{"quorum", metadata.ConsistencyQuorum, func(*Options) {}, 5 * time.Second, errcode.QuorumTimeout},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runWithFakeTime(t, log.SyncOnCommit, func(t *testing.T, tb *testBroker) {
				s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1, func(t *metadata.Topic) {
					t.Consistency = tc.level
				}), 0)
				unblock := tb.b.opts.Shared.FS.(*gateFS).blockSyncs()
				start := time.Now()
				first := tb.publish(t, s, OnCommit, "a")
				time.Sleep(time.Second)
				second := tb.publish(t, s, OnCommit, "b")
				for i, a := range []resultChan{first, second} {
					r := <-a
					took := time.Since(start) - time.Duration(i)*time.Second
					if errcode.Of(r.Err) != tc.want || r.Offset != ids.NoOffset || took < tc.after ||
						took > tc.after+10*time.Millisecond {
						t.Errorf("publish %d: unexpected result %+v after %v", i, r, took)
					}
				}
				unblock()
				synctest.Wait()
				if got := fmt.Sprint(readValues(t, s, 0)); got != "[a b]" {
					t.Errorf("final records = %s", got)
				}
				if off := tb.mustPublish(t, s, "c"); off != 2 {
					t.Errorf("next publish got offset %d", off)
				}
			}, tc.change)
		})
	}
}

// A Publication is reused once it has completed, so the timer must not keep it.
func TestTimerKeepsNoCompletedPublish(t *testing.T) {
	runWithFakeTime(t, log.SyncOnCommit, func(t *testing.T, tb *testBroker) {
		s, timeouts := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0), &tb.b.writes.leaderTimeouts
		unblock := tb.b.opts.Shared.FS.(*gateFS).blockSyncs()
		// Both publishes expire together. The second commits while the timer is still busy with the first.
		tb.b.Publish(tb.newPublication(t, s, OnCommit, func(PublishResult) {
			unblock()
			time.Sleep(time.Millisecond)
		}, "a"))
		if r := <-tb.publish(t, s, OnCommit, "b"); r.Err != nil || r.Offset != 1 {
			t.Errorf("a publish that committed before its wait was canceled got %+v", r)
		}
		tb.mustPublish(t, s, "c")
		synctest.Wait()
		timeouts.mu.Lock()
		defer timeouts.mu.Unlock()
		if n := timeouts.queue.Len(); n != 0 {
			t.Errorf("%d completed publishes still have a deadline", n)
		}
	})
}
