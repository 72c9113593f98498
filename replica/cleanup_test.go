package replica

import (
	"path"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// newRetainedScenario returns a Quorum shard with several segments and unlimited retention.
func newRetainedScenario(t *testing.T) (*simulation, *logModel) {
	s, m := newManualScenario(t)
	m.setRetention("-1")
	for range 40 {
		m.write()
	}
	s.converge()
	return s, m
}

func TestOutdatedCleanupIsNotIssued(t *testing.T) {
	for name, change := range map[string]func(*logModel) log.Config{
		"limit raised":   func(m *logModel) log.Config { return simPolicy(m.sim.image, m.id) },
		"leader deposed": func(m *logModel) log.Config { m.failOver(2); return expireAll },
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newRetainedScenario(t)
			plan, ok := m.leader().replica(m.id).PlanCleanup(expireAll, s.clock())
			s.require(ok, "nothing has expired")
			policy := change(m)
			s.node(1).process.applyImage(s.image)
			s.must(plan.Issue(policy))
			s.runFor(time.Second) // checks OnlyLeaderDeletes
		})
	}
}

func TestFollowerDeletesOnFullDisk(t *testing.T) {
	s, m := newRetainedScenario(t)
	follower := s.node(3).process
	s.must(follower.logs[m.id].Sync())
	follower.fs.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Err: syscall.ENOSPC})
	follower.manager.SetHealth(DiskFailing)
	m.writeCommitted() // every later message carries records that the follower cannot store
	before := follower.logs[m.id].Bounds().SizeBytes
	m.setRetention("")
	s.runUntil("free space", time.Minute, func() bool { return follower.logs[m.id].Bounds().SizeBytes < before })
}

func TestLostSegmentsDoNotSpread(t *testing.T) {
	s, m := newRetainedScenario(t)
	n := s.node(3)
	s.must(n.process.logs[m.id].Sync())
	s.must(n.process.shared.Journal.WriteMarks())
	n.process.kill()
	files, err := n.disk.ReadDir(simDir(m.id))
	s.must(err)
	for _, f := range files {
		if strings.HasPrefix(f.Name, strings.Repeat("0", 20)) {
			s.must(n.disk.Remove(path.Join(simDir(m.id), f.Name)))
		}
	}
	m.deletable = Never // the test checks the other replicas itself
	s.isolateOnly(3)    // or the leader would have the follower rebuilt
	for range 2 {
		n.process.kill()
		n.start(keepDisk)
		s.runFor(5 * time.Second)
	}
	s.require(n.process.logs[m.id].Bounds().Start > 0, "no segment was lost")
	clear(s.network.cut)
	m.failOver(3)
	m.writeCommitted()
	m.failOver(2)
	s.runFor(5 * time.Second)
	for _, other := range s.nodes[:2] {
		s.require(other.process.logs[m.id].Bounds().Start == 0, "an intact replica adopted the loss")
	}
}

// expireAll is a policy under which every record has expired, once time has passed.
var expireAll = log.Config{Delete: true}

// planExpiry returns the leader's plan to delete all committed records.
func (m *logModel) planExpiry() Cleanup {
	plan, ok := m.leader().replica(m.id).PlanCleanup(expireAll, m.sim.clock().Add(time.Second))
	m.sim.require(ok && plan.Deletes(), "nothing has expired")
	m.deletable = m.end()
	return plan
}

// beforeAdvanceStart makes r call hook before it stores a log start offset. An error stands for a failed write of the
// journal.
func beforeAdvanceStart(r *Replica, hook func() error) { r.store = startHookStore{r.store, hook} }

type startHookStore struct {
	Store
	hook func() error
}

func (s startHookStore) AdvanceStart(to ids.Offset) error {
	if err := s.hook(); err != nil {
		return err
	}
	return s.Store.AdvanceStart(to)
}

func TestOnlyALeaderWithTrustedRecordsPlansACleanup(t *testing.T) {
	startFence := func(e elections, recovering ...ids.BrokerID) *Replica {
		change := e.proposal(1)
		change.Changes[0].NewTerm = true
		e.sim.must(e.sim.execute(change).Items[0].Err)
		e.editTopic(func(t *metadata.Topic) { t.Partitions[0].SetRecovering(recovering) })
		e.leader().applyImage(e.sim.image)
		e.sim.require(e.on(1).shard.phase == fencing, "the leader is not in its fence")
		return e.on(1)
	}
	for name, c := range map[string]struct {
		replica func(elections) *Replica
		plans   bool
	}{
		"serving leader":            {func(e elections) *Replica { return e.on(1) }, true},
		"fencing leader":            {func(e elections) *Replica { return startFence(e) }, true},
		"fencing recovering leader": {func(e elections) *Replica { return startFence(e, 1) }, false},
		"follower":                  {func(e elections) *Replica { return e.on(2) }, false},
		"closed leader":             {func(e elections) *Replica { e.sim.must(e.on(1).Close(true)); return e.on(1) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			e := newElections(t, false)
			if _, ok := c.replica(e).PlanCleanup(expireAll, e.sim.clock()); ok != c.plans {
				t.Errorf("has a plan: %t, want %t", ok, c.plans)
			}
		})
	}
}

func TestInMemoryShardPlansNoCleanup(t *testing.T) {
	s, _, r := newInMemoryScenario(t)
	_, ok := r.PlanCleanup(expireAll, s.clock().Add(time.Second))
	s.require(!ok, "an in-memory shard has a plan")
}

func TestCleanupIsNotIssuedOnAClosedReplica(t *testing.T) {
	for closed, want := range map[bool]ids.Offset{false: 1, true: 0} {
		e := newElections(t, true)
		plan := e.planExpiry()
		if closed {
			e.sim.must(e.on(1).Close(true))
		}
		e.sim.must(plan.Issue(expireAll))
		if got := e.leader().shared.Journal.Get(e.id).Start; got != want {
			t.Errorf("closed %t: the stored start offset is %d, want %d", closed, got, want)
		}
	}
}

func TestSegmentsAreDeletedAlthoughTheStartOffsetCannotBeStored(t *testing.T) {
	s, m := newRetainedScenario(t)
	r := m.leader().replica(m.id)
	beforeAdvanceStart(r, func() error { return syscall.ENOSPC })
	s.wantError(m.planExpiry().Issue(expireAll), syscall.ENOSPC)
	s.require(r.state().Start == 0, "the leader counts a start offset that it has not stored")
	_, err := r.log.Maintain(t.Context())
	s.must(err)
	s.require(r.log.Bounds().Start == m.end(), "the expired segments still occupy the disk")
}

func TestStartOffsetThatCannotBeStoredIsRetriedAfterABackoff(t *testing.T) {
	s := newSimulation(t, 1, 1, false)
	m := s.createTopic(metadata.ConsistencyLeader, 1, true)
	m.writeCommitted()
	r, manager, attempts := m.leader().replica(m.id), m.leader().manager, 0
	var failure error = syscall.ENOSPC
	beforeAdvanceStart(r, func() error { attempts++; return failure })
	s.wantError(m.planExpiry().Issue(expireAll), syscall.ENOSPC)
	manager.RunJob() // the first retry starts the backoff
	failure = nil
	for range backoffTicks {
		manager.RunJob()
		manager.Tick()
	}
	s.require(attempts == 2, "the write was repeated during the backoff")
	manager.RunJob()
	s.require(m.leader().shared.Journal.Get(m.id).Start == m.end(), "the write was not repeated after the backoff")
}

// A leader can be deposed and reset while Issue waits for its turn to store the offset.
func TestCleanupThatAResetOvertakesPermitsNoDeletion(t *testing.T) {
	e := newElections(t, true)
	s, p, r := e.sim, e.leader(), e.on(1)
	beforeAdvanceStart(r, func() error {
		r.startMu.Unlock()
		defer r.startMu.Lock()
		p.receive(2, &Message{
			Type: MsgReset, Shard: e.id, Epoch: r.Epoch() + 1, Leader: 2, Expect: r.position, Reset: log.EmptyStartState(),
		})
		p.manager.RunJob()
		return nil
	})
	s.require(errcode.Of(e.planExpiry().Issue(expireAll)) == errcode.OffsetOutOfRange, "the offset was not rejected")
	s.require(r.log.Permit().Start == 0 && r.state().Start == 0, "the plan applies to the records of the next leader")
}

func TestFollowerCompactsAndPurgesAfterItsLeader(t *testing.T) {
	s, deleteKey := newKeyScenario(t)
	deleteKey()
	m := s.models[ids.QueueLog]
	s.runUntil("the follower to drop the value and its tombstone", time.Minute, func() bool {
		records := m.read(s.node(3).process.logs[m.id], 0)
		return len(records) > 0 && records[0].key == "" && records[1].key == ""
	})
}
