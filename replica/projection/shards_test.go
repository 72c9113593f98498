package projection_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// A listing that silently skipped a shard would report that its groups or transactions do not exist.
func TestEachReportsTheLedLogsThatItSkips(t *testing.T) {
	for name, c := range map[string]struct{ term, want error }{
		"led, but not notified yet": {nil, projection.ErrLoading},
		"about to be led":           {replica.ErrNotReady, projection.ErrLoading},
		"led by another node":       {errNotLeader, nil},
		"failed to open":            {errIO, projection.ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			runHost(t, options{Topic: stateLog.Topic}, func(f *hostFixture) {
				f.wantLoaded(f.shards, f.topic.Load().Shard(0))
				f.assignShards(self, self)
				f.on("Term", func() error { return c.term })
				visited := 0
				f.wantErr(f.shards.Each(func(*resumable, *projection.Tx) { visited++ }), c.want)
				if visited != 1 {
					f.t.Errorf("%d machines were visited, want the one that is loaded", visited)
				}
			})
		})
	}
}

// A caller retries after ErrLoading, and may settle for a partial result after ErrUnavailable.
func TestEachReportsALoadingLogRatherThanAFailedOne(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		each := func() error { return f.shards.Each(func(*resumable, *projection.Tx) {}) }
		f.assignShards(self, self)
		f.once("New", func() error { return errIO })
		f.notify()
		f.wantErr(each(), projection.ErrUnavailable)
		release := f.block("New")
		defer release(nil)
		f.host.TermChanged(shard(1))
		for range 200 { // the order of the logs is random
			f.wantErr(each(), projection.ErrLoading)
		}
	})
}

func TestClosedServiceDoesNotReportAnEmptyListing(t *testing.T) {
	runHost(t, options{Topic: stateLog.Topic}, func(f *hostFixture) {
		synctest.Wait()
		f.wantErr(f.shards.Each(func(*resumable, *projection.Tx) {}), nil)
		f.shards.Close(f.t.Context())
		f.wantErr(f.shards.Each(func(*resumable, *projection.Tx) {}), projection.ErrLoading)
	})
}

func TestDrainCommitsALastRequestAndAcceptsNoOthers(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		_, err := f.shards.Runtime(otherTopic.Shard(0)) // has no machine
		f.wantErr(err, nil)
		f.log.Pause()
		last := make(chan error, 2)
		for range 2 {
			f.shards.Drain(func(m *resumable, tx *projection.Tx) {
				m.increment(tx, "a")
				tx.Reply(func(err error) { last <- err })
			})
		}
		f.wantErr(<-f.read(), projection.ErrClosed)
		_, err = f.shards.Runtime(shard(1))
		f.wantErr(err, projection.ErrClosed)
		f.log.Resume()
		f.want(errcode.OK, last)
		f.wantCalls("New", "Start", "Stop")
		if n := f.applied.Load(); n != 1 {
			f.t.Errorf("the last request wrote %d records, want 1", n)
		}
	})
}

func TestDrainedMachineGetsNoTickButItsRepliesTimeOut(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		f.log.Pause()
		start := time.Now()
		reply := f.submit(func(m *counters, tx *projection.Tx) {
			m.increment(tx, "a")
			m.resetAt = tx.Now().Add(time.Second)
		})
		f.shards.Drain(nil)
		f.wantErr(<-reply, projection.ErrTimeout)
		testutil.ExpectElapsed(f.t, start, commitTimeout)
		f.wantCalls("New", "Start")
	})
}
