package projection_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// hostFixture runs resumable counters in the queue log of a topic with one shard.
type hostFixture struct {
	fixture
	shards  *projection.Shards[*resumable]
	topic   atomic.Pointer[metadata.Topic]
	termErr atomic.Pointer[error] // replaces the log's term

	opened, created, stopped atomic.Int32
}

var stateLog = ids.ShardID{Topic: ids.TopicID{1}, Kind: ids.QueueLog}

type resumable struct {
	counters
	f *hostFixture
}

func (*resumable) Suspend(*projection.Tx, error) {}
func (*resumable) Resume(*replica.Term)          {}
func (m *resumable) Stop(*projection.Tx, error)  { m.f.stopped.Add(1) }

func runHost(t *testing.T, model projection.Model, test func(*hostFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &hostFixture{fixture: fixture{t: t, log: projectiontest.NewLog()}}
		f.assign(projectiontest.Self, 1)
		f.host = projection.NewHost(projection.HostOptions{
			Self: projectiontest.Self, Topic: func(ids.TopicID) *metadata.Topic { return f.topic.Load() },
			Term: func(ids.ShardID) (*replica.Term, error) {
				f.opened.Add(1)
				if err := f.termErr.Load(); err != nil {
					return nil, *err
				}
				return f.log.Term()
			},
		})
		f.shards = projection.Register(f.host, projection.Options[*resumable]{
			Selects: func(_ *metadata.Topic, kind ids.LogKind) bool { return kind == stateLog.Kind }, Model: model,
			New: func(*projection.Runtime[*resumable], *metadata.Topic, *replica.Term) (*resumable, error) {
				f.created.Add(1)
				return &resumable{counters{values: map[string]int{}}, f}, nil
			},
		})
		f.host.Start()
		test(f)
		f.host.Close(t.Context())
		f.wantMachines(f.created.Load(), 0)
	})
}

func (f *hostFixture) assign(leader ids.BrokerID, since ids.LeaderEpoch) {
	p := metadata.Partition{Leader: leader, TermStart: since}
	f.topic.Store(&metadata.Topic{ID: stateLog.Topic, Partitions: []metadata.Partition{p}})
}

func (f *hostFixture) notify() {
	f.host.TermChanged(stateLog)
	synctest.Wait()
}

// lapse ends the term while this node remains the assigned leader, as a lease expiry does.
func (f *hostFixture) lapse() {
	f.termErr.Store(new(error(replica.ErrLeaseExpired)))
	f.log.Resign()
	f.notify()
}

func (f *hostFixture) renew() {
	f.termErr.Store(nil)
	f.log.Lead()
	f.notify()
}

// increment adds 1 to the counter and returns its previous committed value.
func (f *hostFixture) increment() (before int) {
	f.t.Helper()
	f.wantErr(f.shards.Do(stateLog, func(m *resumable, tx *projection.Tx) error {
		before = m.values["a"]
		m.increment(tx, "a")
		return nil
	}), nil)
	return before
}

func (f *hostFixture) wantMachines(created, alive int32) {
	f.t.Helper()
	if c, s := f.created.Load(), f.stopped.Load(); c != created || c-s != alive {
		f.t.Errorf("%d machines were created and %d are alive, want %d and %d", c, c-s, created, alive)
	}
}

func TestHostLoadsOnlyLedLogsOfAService(t *testing.T) {
	runHost(t, projection.ApplyAfterCommit, func(f *hostFixture) {
		f.host.MetadataChanged()
		f.host.TermChanged(stateLog.WithKind(ids.RecordLog))
		f.assign(projectiontest.Self+1, 1)
		f.notify()
		if f.opened.Load() != 0 {
			f.t.Error("the host opened a log")
		}
		f.assign(projectiontest.Self, 1)
		f.notify()
		f.wantMachines(1, 1)
	})
}

func TestMachineResumesWithTheWritesThatWereInFlight(t *testing.T) {
	runHost(t, projection.ApplyAfterCommit, func(f *hostFixture) {
		f.notify()
		f.increment()
		f.log.Pause()
		f.increment()
		f.lapse()
		f.renew()
		f.wantErr(f.shards.Each(func(*resumable, *projection.Tx) {}), projection.ErrLoading) // until the write commits
		f.log.Resume()
		synctest.Wait()
		if got := f.increment(); got != 2 {
			f.t.Errorf("the counter is %d, want 2", got)
		}
		f.wantMachines(1, 1)
		f.lapse() // Close must stop a suspended machine too
	})
}

func TestMachineIsReplacedIfAnotherNodeMayHaveLed(t *testing.T) {
	runHost(t, projection.ApplyAfterCommit, func(f *hostFixture) {
		f.notify()
		f.lapse()
		f.assign(projectiontest.Self, f.log.Replica.Epoch()+1)
		f.renew()
		f.wantMachines(2, 1)
	})
}

func TestMachineThatRunsAheadIsNeverKept(t *testing.T) {
	runHost(t, projection.RunAhead, func(f *hostFixture) {
		f.notify()
		f.log.FailAppends(errDiskFull)
		f.increment()
		synctest.Wait()
		f.wantMachines(2, 1)
		f.lapse()
		f.wantMachines(2, 0)
	})
}

func TestSuspendedMachineIsStoppedWhenAnotherNodeLeads(t *testing.T) {
	runHost(t, projection.ApplyAfterCommit, func(f *hostFixture) {
		f.notify()
		f.lapse()
		f.wantMachines(1, 1)
		f.termErr.Store(nil)
		f.assign(projectiontest.Self+1, 2)
		f.notify()
		f.wantMachines(1, 0)
	})
}

func TestDeletedTopicLosesItsRuntime(t *testing.T) {
	runHost(t, projection.ApplyAfterCommit, func(f *hostFixture) {
		f.notify()
		f.topic.Store(nil)
		f.host.DropDeleted(f.t.Context())
		f.wantMachines(1, 0)
		if _, err := f.shards.Runtime(stateLog); errcode.Of(err) != errcode.UnknownShard {
			f.t.Errorf("got %v, want an unknown shard", err)
		}
	})
}
