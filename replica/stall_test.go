package replica

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/metadata"
)

func TestLeaderWhoseRecordsAreDroppedGivesWayAndBacksOff(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	s.dropRecordsFrom(1)
	failures := 0
	for end := s.now + 5*time.Minute; s.now < end; s.runFor(time.Second) {
		if m.leader().broker != 1 {
			continue
		}
		failures++
		if m.term(m.leader()) != nil {
			m.write() // the successor must not wait for these records
		}
		s.runUntil("a successor", 10*time.Second, func() bool {
			return m.leader().broker != 1 && m.term(m.leader()) != nil
		})
		m.writeCommitted()
	}
	s.require(failures <= 4, "the leadership keeps returning to the faulty node")
	s.heal()
	s.converge()
}

func TestLeadershipReturnsAlthoughTheEndOfTheFailbackDelayIsNotDelivered(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	preferred := s.node(1).process.manager
	preferred.SetHealth(DiskFailing)
	preferred.DelayFailback()
	s.runUntil("a successor", 5*time.Second, func() bool { return m.leader().broker != 1 })
	preferred.SetHealth(Healthy)
	s.runUntil("the last tick", time.Minute, func() bool { return preferred.FailbackDelay() == TickInterval })
	s.network.cut[route{1, m.leader().broker}] = true
	s.runFor(3 * TickInterval) // too short for the failure detector
	clear(s.network.cut)
	s.runUntil("the failback", 5*time.Second, func() bool { return m.leader().broker == 1 })
}

func TestLeaderWaitsForALargeMessageUntilItsConnectionIsLost(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	leader := m.leader().manager
	s.dropRecordsFrom(1)
	m.write()
	for _, follower := range []ids.BrokerID{2, 3} {
		leader.peer(follower).carry(leader.now.Load(), 1<<20) // as if the write were that large
	}
	s.runFor(15 * time.Second)
	s.require(term.Ended() == nil, "the leader gave way while a slow link could still deliver")

	for _, follower := range []ids.BrokerID{2, 3} {
		leader.SetPeer(follower, false)
		leader.SetConnections(follower, 1)
		leader.SetPeer(follower, true)
	}
	s.runUntil("a successor", time.Second, func() bool { return m.leader().broker != 1 })
}

func TestLeaderStaysIfItsRecordsReachOneFollower(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyQuorum, true)
	s.network.narrow[route{1, 2}] = true
	m.writeCommitted()
	s.runFor(20 * time.Second)
	s.require(term.Ended() == nil, "the leader gave way")
}

func TestLeasedLeaderThatOnlyTheControllerReachesGivesWay(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	m.writeCommitted()
	s.isolate(1, 2, 3)
	m.write()
	s.runUntil("a successor", 5*time.Second, func() bool { return m.leader().broker != 1 })
	m.writeCommitted()
	s.heal()
	s.converge()
}

func TestMoveIsReportedWhileItIsStalled(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.writeCommitted()
	stalled := func() bool { return m.leader().manager.Status()[0].MoveStalled }
	s.isolate(1, 4)
	m.reassign(1, 2, 4)
	s.runFor(5 * time.Second)
	s.require(!stalled(), "the move was reported too early")
	s.runUntil("the report", 10*time.Second, stalled)
	s.heal()
	s.converge()
	s.require(!stalled(), "the finished move is still reported")
}

func TestFullLeaderKeepsAMovingShardUntilAllMembersHaveResponded(t *testing.T) {
	s := newSimulation(t, 1, 6, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	m.writeCommitted()
	s.converge()
	s.exhaustDisks(2, 3)
	m.write()
	s.runFor(100 * time.Millisecond)
	s.exhaustDisks(1)
	s.runFor(3 * time.Second)
	target := []ids.BrokerID{4, 5, 6}
	m.reassign(target...)
	s.runUntil("the first step", 5*time.Second, func() bool { return len(m.partition().Replicas) > 3 })
	for _, b := range []ids.BrokerID{2, 3} {
		s.node(b).process.pausedUntil = s.now + 500*time.Millisecond
	}
	s.runUntil("the move", 20*time.Second, func() bool { return slices.Equal(m.partition().Replicas, target) })
	m.writeCommitted()
}

func TestNewLeaderMovesOffFullDisksThatCannotStoreItsInheritedRecords(t *testing.T) {
	for _, target := range [][]ids.BrokerID{{4, 5, 6}, {4, 5, 3}, {4, 2, 3}} {
		s := newSimulation(t, 1, 6, false)
		m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
		m.writeCommitted()
		s.converge()
		s.exhaustDisks(2, 3)
		end := m.write()
		s.exhaustDisks(1)
		s.runFor(time.Second)
		change := m.proposal(1)
		change.Changes[0].NewTerm = true
		s.must(s.execute(change).Items[0].Err)
		s.runFor(3 * time.Second)
		m.reassign(target...)
		if !slices.Contains(target, 5) {
			s.runFor(20 * time.Second)
			s.require(len(m.partition().Replicas) == 4, "a majority of the new set may lack a committed record")
			s.freeDisks()
		}
		s.runUntil("the move", 20*time.Second, func() bool { return slices.Equal(m.partition().Replicas, target) })
		s.runUntil("the commit of the tail", 5*time.Second, func() bool { return m.end() == end })
	}
}

func TestMoveOffFullDisksKeepsWhatTheQueueLogHasCommitted(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	queue := s.models[ids.QueueLog]
	m.writeCommitted()
	s.converge()
	exhaust := func(b ids.BrokerID, kind ids.LogKind) {
		s.node(b).process.fs.Add(vfstest.Rule{Err: syscall.ENOSPC, Match: func(op vfstest.Op) bool {
			return op.Kind == vfstest.OpWrite && strings.HasPrefix(op.Path, simDir(m.id.WithKind(kind))+"/")
		}})
	}
	exhaust(2, ids.RecordLog)
	exhaust(4, ids.QueueLog)
	s.exhaustDisks(3)
	m.write()
	change := m.proposal(1)
	change.Changes[0].NewTerm = true
	s.must(s.execute(change).Items[0].Err)
	s.runFor(3 * time.Second)
	queue.writeCommitted() // on brokers 1 and 2
	m.reassign(1, 3, 4)
	s.runFor(10 * time.Second)
	s.require(slices.Contains(m.partition().Replicas, 2), "only the leader has a committed record")
}

func TestReplicaMovesOffFullDisks(t *testing.T) {
	for _, level := range []metadata.Consistency{metadata.ConsistencyQuorum, metadata.ConsistencyLeader} {
		for _, target := range [][]ids.BrokerID{{1, 2, 4}, {4, 2, 3}, {2, 3, 4}, {4, 1, 2}} {
			s := newSimulation(t, 1, 4, false)
			m := s.createTopic(level, 3, true)
			m.writeCommitted()
			s.converge()
			for _, b := range []ids.BrokerID{3, 2, 1} {
				if b == 1 {
					m.write() // the followers can never store these records
				}
				s.exhaustDisks(b)
				s.runFor(100 * time.Millisecond)
			}
			s.runFor(3 * time.Second)
			m.reassign(target...)
			s.runUntil("the move", 20*time.Second, func() bool { return slices.Equal(m.partition().Replicas, target) })
			s.freeDisks()
			s.converge()
		}
	}
}
