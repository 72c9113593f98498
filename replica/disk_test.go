package replica

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// newKeyScenario returns a compacted log with one key that all replicas have synced, and a function that deletes the
// key and keeps writing until the tombstone has long expired.
func newKeyScenario(t *testing.T) (s *simulation, deleteKey func()) {
	s = newSimulation(t, 1, 3, true)
	s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.converge()
	m := s.models[ids.QueueLog]
	put := func(value string) {
		_, err := m.append(m.leader(), m.term(m.leader()), []simRecord{{key: "key", value: value}}, nil)
		s.must(err)
	}
	put("value")
	s.converge()
	return s, func() {
		put("")
		for range 100 {
			m.write()
			s.runFor(200 * time.Millisecond)
		}
	}
}

func TestTombstonesAreKeptForAnAbsentFollower(t *testing.T) {
	s, deleteKey := newKeyScenario(t)
	s.isolateOnly(3)
	deleteKey()
	s.heal()
	s.converge()
	s.require(s.node(3).process.manager.Stats().Resets == 0, "PurgeFloor: the follower had to discard its log")
}

func TestFollowerThatLostAPurgedTombstoneIsReset(t *testing.T) {
	s, deleteKey := newKeyScenario(t)
	n := s.node(3)
	outdated := n.disk.ProcessKillImage()
	deleteKey()
	n.process.kill()
	n.disk = outdated
	n.start(loseUnsynced)
	s.converge()
	s.require(n.process.manager.Stats().Resets > 0, "the follower was not reset")
}

func TestLeaderWithAFailedSyncAcknowledgesNothing(t *testing.T) {
	s := newSimulation(t, 1, 3, true)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.converge()
	term, end := m.term(m.leader()), m.write()
	result := outcome(term.Await, end, Committed)
	term.r.OnDurable(0, syscall.EIO)
	s.runUntil("both followers to store the records", time.Second, func() bool {
		return term.r.shard.countFollowers(func(l *link) bool { return term.r.matchOf(l) == end }) == 2
	})
	s.wantError(*result, ErrStopped)
	s.require(term.ReadLimit() == 0, "the leader committed records that it has not synced")
}

func TestCommitNeedsOneFollowerThatCanWrite(t *testing.T) {
	s, m := newManualScenario(t)
	full := vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Err: syscall.ENOSPC}
	s.node(2).process.fs.Add(full)
	m.writeCommitted()
	s.node(3).process.fs.Add(full)
	result := outcome(m.term(m.leader()).Await, m.write(), Committed)
	s.runFor(5 * time.Second)
	s.wantError(*result, errPending)
	s.node(2).process.fs.Clear()
	s.runFor(5 * time.Second)
	s.wantError(*result, nil)
}

// exhaustDisks fills the brokers' disks, including the reserve.
func (s *simulation) exhaustDisks(brokers ...ids.BrokerID) {
	for _, b := range brokers {
		p := s.node(b).process
		p.fs.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Err: syscall.ENOSPC})
		p.manager.SetHealth(DiskFailing)
	}
}

func (s *simulation) freeDisks() {
	for _, n := range s.nodes {
		n.process.fs.Clear()
		n.process.manager.SetHealth(Healthy)
	}
}

func TestCommittedRecordsAreServedIfNoReplicaCanStoreTheUncommittedTail(t *testing.T) {
	for _, leader := range []ids.BrokerID{1, 2} {
		for _, fate := range []diskFate{keepDisk, loseUnsynced} {
			s, m := newManualScenario(t)
			committed := m.end()
			s.exhaustDisks(2, 3)
			end := m.write()
			s.exhaustDisks(1)
			s.runFor(time.Second)
			for _, n := range s.nodes {
				// The commit offset must be durable. Without it, any of the records may have been committed.
				j := n.process.shared.Journal
				s.must(errors.Join(n.process.logs[m.id].Sync(), j.WriteMarks(), j.SetCommit(m.id, committed)))
				n.process.kill()
			}
			for _, n := range s.nodes {
				n.start(fate)
			}
			s.exhaustDisks(1, 2, 3)
			change := m.proposal(leader)
			change.Changes[0].NewTerm, change.Changes[0].Recovering = true, m.partition().Recovering()
			s.must(s.execute(change).Items[0].Err)
			s.runUntil("a term", 10*time.Second, func() bool { return m.term(m.leader()) != nil })
			s.require(m.term(m.leader()).ReadLimit() == committed, "the term has the wrong high watermark")

			s.freeDisks()
			s.runUntil("the commit of the tail", 5*time.Second, func() bool { return m.end() == end })
		}
	}
}

func TestLeaderOnFullDisksDoesNotServeIfItMayHideACommit(t *testing.T) {
	s, m := newManualScenario(t)
	s.exhaustDisks(3)
	m.writeCommitted()
	s.node(1).process.kill() // before broker 2 learns of the commit
	m.failOver(2)
	s.runFor(5 * time.Second)
	s.require(m.term(m.leader()) == nil, "a term started below a committed offset")
	s.require(m.leader().replica(m.id).shard.reason() == ReasonDiskFailing, "the status does not name the cause")
	s.freeDisks()
	m.writeCommitted()
}

func TestCommittedRecordsAreServedIfOneFollowerIsFullAndTheOtherIsDown(t *testing.T) {
	s, m := newManualScenario(t)
	s.exhaustDisks(3)
	m.writeCommitted()
	s.runFor(time.Second) // broker 2 learns of the commit
	s.node(1).process.kill()
	m.failOver(2)
	s.runUntil("a term", 5*time.Second, func() bool { return m.term(m.leader()) != nil })
}

func TestOpenTransactionDoesNotStopANewLeaderOnFullDisks(t *testing.T) {
	s, m := newManualScenario(t)
	start, by := m.end(), &recordbatch.Producer{ID: 100}
	_, err := m.append(m.leader(), m.term(m.leader()), []simRecord{{key: "k", transaction: by.ID}}, by)
	s.must(err)
	s.converge()
	s.exhaustDisks(2, 3)
	m.write()
	s.exhaustDisks(1)
	s.runFor(time.Second)
	change := m.proposal(1)
	change.Changes[0].NewTerm = true
	s.must(s.execute(change).Items[0].Err)
	m.leader().applyImage(s.image)
	s.runUntil("a term", 5*time.Second, func() bool { return m.term(m.leader()) != nil })
	s.require(m.term(m.leader()).Bounds().LastStable == start, "the term has the wrong last stable offset")
}

func TestCommittedRecordsSurviveAPowerLossOnAllNodes(t *testing.T) {
	s := newSimulation(t, 1, 3, true)
	s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.createTopic(metadata.ConsistencyLeader, 3, false)
	for range 3 {
		for _, m := range s.models {
			m.writeCommitted()
			m.write()
		}
		for _, n := range s.nodes {
			n.process.kill()
		}
		for _, n := range s.nodes {
			n.start(loseUnsynced)
		}
		s.converge()
	}
}
