package replica

import (
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

// newKeyScenario returns a compacted log with one key that all replicas have synced, and a function that deletes the
// key and keeps writing until the tombstone has long expired.
func newKeyScenario(t *testing.T) (s *simulation, deleteKey func()) {
	s = newSimulation(t, 1, 3, true)
	s.createTopic(cluster.ConsistencyQuorum, 3, true)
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
	m := s.createTopic(cluster.ConsistencyQuorum, 3, true)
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
	full := vfs.Rule{Match: func(op vfs.Op) bool { return op.Kind == vfs.OpWrite }, Err: syscall.ENOSPC}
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

func TestCommittedRecordsSurviveAPowerLossOnAllNodes(t *testing.T) {
	s := newSimulation(t, 1, 3, true)
	s.createTopic(cluster.ConsistencyQuorum, 3, true)
	s.createTopic(cluster.ConsistencyLeader, 3, false)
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
