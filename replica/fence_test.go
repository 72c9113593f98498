package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/metadata"
)

// rollBack restarts a node with an older state of its disk. The controller sees an ordinary restart.
func (s *simulation) rollBack(n *simNode, restore func()) {
	n.process.kill()
	n.unnoticedLoss = true
	restore()
	n.start(keepDisk)
}

// remountVolume makes one node of a healthy cluster lose its unsynced writes without a reboot.
func (s *simulation) remountVolume() {
	for _, m := range s.models {
		for range s.rnd.IntN(4) {
			m.write()
		}
	}
	s.runFor(2 * TickInterval) // a Leader stream acknowledges records before its followers have them
	for _, m := range s.models {
		if len(m.partition().Replicas) == 1 {
			return
		}
	}
	n := pick(s, s.nodes)
	s.rollBack(n, func() { n.disk = n.disk.CrashImage(s.rnd) })
	s.counts["remount"]++
	s.converge()
	n.unnoticedLoss = false
}

func TestRestartedLeaderRecoversLostRecordsFromItsFollowers(t *testing.T) {
	for _, level := range []metadata.Consistency{metadata.ConsistencyLeader, metadata.ConsistencyQuorum} {
		for _, laterEpoch := range []bool{false, true} {
			t.Run(fmt.Sprint(level, "/later epoch=", laterEpoch), func(t *testing.T) {
				s, m, _ := newScenario(t, level, false)
				m.writeCommitted()
				n := s.node(1)
				old := n.disk.ProcessKillImage()
				if laterEpoch {
					m.reassign(2, 1, 3)
					s.converge()
					m.reassign(1, 2, 3)
					s.converge()
				}
				m.writeCommitted()
				s.runFor(3 * TickInterval) // the followers of a Leader stream are still withdrawn
				s.rollBack(n, func() { n.disk = old })
				m.writeCommitted()
				s.converge()
			})
		}
	}
}

func TestRestartedLeaderReplacesItsUncommittedTailWithCommittedRecords(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, false)
	m.writeCommitted()
	s.converge()
	s.isolate(1, 2, 3, ids.NoBroker)
	m.write()
	n := s.node(1)
	old := n.disk.ProcessKillImage()
	s.runFor(10 * time.Second)
	m.writeCommitted()
	s.heal()
	s.converge()
	m.writeCommitted()
	s.runFor(3 * TickInterval)
	s.rollBack(n, func() { n.disk = old })
	m.writeCommitted()
	s.converge()
}

func TestElectionHearsAllReachableReplicas(t *testing.T) {
	s, m := newManualScenario(t)
	n := s.node(1)
	old := n.disk.ProcessKillImage()
	s.isolateOnly(2)
	m.writeCommitted() // on brokers 1 and 3
	s.node(3).process.pausedUntil = s.now + 500*time.Millisecond
	s.rollBack(n, func() { n.disk = old })
	clear(s.network.cut)
	m.failOver(2)
	m.writeCommitted()
	s.converge()
}

func TestFollowerThatLostAcknowledgedRecordsIsRecovering(t *testing.T) {
	for _, level := range []metadata.Consistency{metadata.ConsistencyLeader, metadata.ConsistencyQuorum} {
		s, m, _ := newScenario(t, level, true)
		n := s.node(2)
		old := n.disk.ProcessKillImage()
		for range 50 {
			m.write()
		}
		s.converge()
		s.rollBack(n, func() { n.disk = old })
		s.runUntil("a report", time.Second, func() bool { return slices.Contains(m.partition().Recovering(), 2) })
		n.unnoticedLoss = false
		s.converge()
	}
}

func TestMajorityServesAfterARebootIfCommitsAreSynced(t *testing.T) {
	e := newElections(t, true)
	s := e.sim
	s.monitorPaused = false
	s.node(3).process.kill()
	s.node(1).process.kill()
	s.node(1).start(loseUnsynced)
	e.writeCommitted()
}

func TestLeaderIgnoresTheStartOffsetOfADivergedFollower(t *testing.T) {
	s, m, term := newScenario(t, metadata.ConsistencyLeader, true)
	m.writeCommitted()
	m.deletable = m.end()
	s.must(term.AdvanceStart(m.end()))
	m.writeCommitted()
	s.converge()
	s.models = nil // the leader loses its disk unnoticed, and starts another history
	s.isolateOnly(1)
	s.monitorPaused = true // a leader that is marked as unreachable would give way
	n := s.node(1)
	s.rollBack(n, func() { n.disk = vfstest.NewMem() })
	s.runFor(10 * time.Second)
	s.must(n.process.Open(m.id))
	m.write()
	s.heal()

	n.process.kill()
	n.start(keepDisk)
	s.runFor(10 * time.Second)
	s.require(m.term(m.leader()).Bounds().Start == 0, "the leader deleted acknowledged records")
}

func TestRestartedLeaderWaitsForItsSourceToReconnect(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, false)
	m.writeCommitted()
	n := s.node(1)
	old := n.disk.ProcessKillImage()
	m.writeCommitted()
	s.runFor(3 * TickInterval) // the followers are still withdrawn
	s.node(3).process.kill()
	s.rollBack(n, func() { n.disk = old })
	sh := n.process.replica(m.id).shard
	s.runUntil("a fetch", 10*time.Second, func() bool { return sh.link(2).fetching })
	sh.lead.fencing = restartTicks // there is much to fetch
	n.process.manager.SetPeer(2, true)
	s.require(sh.phase == fencing, "the leader gave up records that it knows to lack")
	s.heal()
	s.converge()
}
