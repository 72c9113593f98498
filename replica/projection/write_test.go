package projection_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// addSlowly increments the counter in a request whose append is delayed until release.
func (f *fixture) addSlowly() (reply <-chan error, release func()) {
	gate, done := make(chan struct{}), make(chan error, 1)
	go func() {
		done <- <-f.submit(func(m *counters, tx *projection.Tx) {
			m.increment(tx, "a")
			tx.Defer(func() { <-gate }) // runs when the runtime unlocks for the append
		})
	}()
	synctest.Wait()
	return done, func() { close(gate) }
}

func TestSlowAppendIsNeitherOvertakenNorMisreported(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile      func(*fixture)
		earlier, later errcode.Kind
	}{
		"commit":      {func(f *fixture) { f.log.Resume() }, errcode.OK, errcode.OK},
		"end of term": {func(f *fixture) { f.log.Resign() }, errcode.LeadershipLost, errcode.NotLeader},
		"failed sync": {
			func(f *fixture) { f.log.Replica.OnDurable(0, errIO) },
			errcode.StorageFailed, errcode.StorageFailed,
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(_ *testing.T, f *fixture) {
				f.log.Pause()
				earlier := f.add(1)
				slow, release := f.addSlowly()
				later := f.add(1)
				c.meanwhile(f)
				synctest.Wait()
				release()
				f.want(c.earlier, earlier...)
				f.want(c.later, slow, later[0])
			})
		})
	}
}

func TestRequestWithManyBatchesIsWrittenWithoutFurtherRequests(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.want(errcode.OK, f.submit(func(m *counters, tx *projection.Tx) {
			for range 200 {
				putKiB(m, tx)
				tx.Split()
			}
		}))
		f.wantBatchesBelow(10 << 10)
	})
}

func TestWaitingReadsDoNotFillThePipeline(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.log.Pause()
		f.add(1)
		for range 2 * projection.MaxInFlight {
			f.read()
		}
		f.add(1)
		if f.log.Batches() != 2 {
			t.Error("a write has to wait for the commit of the previous one, because reads arrived in between")
		}
	})
}

// The later requests may have read the rejected records.
func TestRejectedAppendFailsAllLaterBatches(t *testing.T) {
	for _, kind := range []errcode.Kind{
		errcode.Overloaded, errcode.RecordListTooLarge, errcode.BatchTooLarge, errcode.NotReady,
	} {
		runLeader(t, func(f *hostFixture) {
			written := f.fillPipeline()
			dropped := f.add(1)
			pass(commitTimeout - time.Second) // so that the next request has a batch of its own
			dropped = append(dropped, f.add(1)[0], f.read())
			f.log.FailAppends(errcode.New(kind, "test: rejected"))
			f.log.Resume()
			f.want(errcode.OK, written...)
			f.want(kind, dropped...)
			f.log.FailAppends(nil)
			f.want(errcode.OK, f.add(1)...)
			f.wantValue(len(written) + 1)
			f.wantCalls("New", "Start")
		})
	}
}

// A handover can be abandoned, but the machine already reflects the rejected request.
func TestMachineThatRanAheadOfAHandoverServesNothingUntilItIsReloaded(t *testing.T) {
	runHost(t, options{Model: projection.RunAhead}, func(f *hostFixture) {
		f.notify()
		f.log.Pause()
		written := f.add(1)
		f.log.FailAppends(replica.ErrHandover)
		rejected := f.add(1)
		f.log.FailAppends(nil)
		f.wantPending(rejected...)
		f.wantErr(f.shards.Do(stateLog, doNothing), replica.ErrHandover)
		f.log.Resume()
		f.want(errcode.OK, written...)
		f.wantErr(<-rejected[0], replica.ErrHandover)
		f.wantValue(1)
		f.wantMachines(2, 1)
	})
}

func TestReadThatWasConfirmedBeforeTheEndOfTheTermSucceeds(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		f.addFollowers()
		read := f.read()
		ack := f.log.Manager.Pull(otherNode, replica.Live, 0, nil)[0]
		ack.Type = replica.MsgState
		var done replica.Completions
		f.log.Manager.Receive(otherNode, &ack, &done)
		f.log.Resign()
		synctest.Wait()
		done.Notify()
		f.want(errcode.OK, read)
		synctest.Wait()
		f.wantMachines(1, 0) // the late confirmation must not hide the end of the term
	})
}

// Another node may lead by then, even though the term ends only at the next tick.
func TestReadFailsAsSoonAsTheLeaseHasExpired(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		f.log.Pause()
		before, read, after := f.add(1), f.read(), f.add(1)
		f.log.SetLease(false)
		f.termErr.Store(new(error(replica.ErrLeaseExpired)))
		f.log.Replica.OnDurable(1, nil)
		f.want(errcode.OK, before...)
		f.wantErr(<-read, replica.ErrLeaseExpired)
		f.want(errcode.LeadershipLost, after...)

		synctest.Wait()
		f.log.SetLease(true)
		f.log.Manager.Tick()
		f.log.Resume()
		f.renew()
		f.wantValue(2)
		f.wantMachines(1, 1)
	})
}

func TestBuffersOfALargeWriteAreNotKept(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		const size = 2 << 20
		growth := heapGrowth(func() {
			f.want(errcode.OK, f.submit(func(_ *counters, tx *projection.Tx) { tx.Put(make([]byte, size), nil) }))
		})
		if kept := growth - size; kept > size/2 { // the log itself is in memory
			t.Errorf("an idle runtime keeps %d bytes that no budget accounts for", kept)
		}
	})
}
