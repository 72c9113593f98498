package replica

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// These tests script interleavings that random faults rarely produce. The simulation checks its invariants throughout.

// newManualScenario returns a Quorum shard with committed records, which the controller does not fail over by itself.
func newManualScenario(t *testing.T) (*simulation, *logModel) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	s.monitorPaused = true
	m.write()
	s.converge()
	return s, m
}

// proposal returns a change of the current assignment that names a leader and declares all replicas in sync.
func (m *logModel) proposal(leader ids.BrokerID) metadata.AlterPartitions {
	p := m.partition()
	return metadata.AlterPartitions{Broker: p.Leader, Changes: []metadata.PartitionChange{{
		Topic: m.id.Topic, Version: p.Version, Replicas: p.Replicas, Leader: leader, NewTerm: leader != p.Leader,
	}}}
}

// failOver makes b the leader, and returns after its fence but before it sends any records.
func (m *logModel) failOver(b ids.BrokerID) {
	s := m.sim
	s.must(s.execute(m.proposal(b)).Items[0].Err)
	m.leader().applyImage(s.image)
	s.runUntil("the fence", 5*time.Second, func() bool { return m.leader().replica(m.id).shard.phase > fencing })
}

// writeCommitted waits for a term, appends a batch and waits until it is committed.
func (m *logModel) writeCommitted() {
	m.sim.runUntil("a term", 10*time.Second, func() bool { return m.term(m.leader()) != nil })
	end := m.write()
	m.sim.runUntil("a commit", 10*time.Second, func() bool { return m.end() >= end })
}

// isolateOnly cuts b off from the other brokers and restores all other routes.
func (s *simulation) isolateOnly(b ids.BrokerID) {
	clear(s.network.cut)
	s.isolate(b, s.brokers()...)
}

// This is figure 8 of the Raft paper.
func TestInheritedRecordsCommitOnlyWithTheGenerationStart(t *testing.T) {
	s, m := newModeScenario(t, modeSparse, false)
	m.write()
	s.converge()
	committed := m.end()
	s.isolateOnly(1)
	for range 30 { // more than one window, so that a follower can have these records without the generation start
		m.write()
	}
	m.failOver(2)
	s.isolateOnly(2)
	if m.term(m.leader()) != nil {
		m.write() // with or without a generation start, only broker 2 has a record of this epoch
	}
	m.failOver(1)
	s.runUntil("a commit", 5*time.Second, func() bool { return m.end() > committed })
	s.isolateOnly(1)
	m.failOver(2)
	s.heal()
	s.converge()
}

func TestFencePrefersALaterEpochToALongerLog(t *testing.T) {
	s, m := newManualScenario(t)
	s.isolateOnly(1)
	for range 10 {
		m.write()
	}
	m.failOver(2)
	m.writeCommitted()
	s.isolateOnly(2)
	m.failOver(1)
	s.require(m.leader().replica(m.id).position.End <= m.end()+1, "the new leader kept its uncommitted records")
	m.writeCommitted()
}

func TestLeaderThatMissedATermFencesAgain(t *testing.T) {
	s, m := newManualScenario(t)
	s.isolate(1, 2, 3, ids.NoBroker)
	m.failOver(2)
	m.writeCommitted()
	clear(s.network.cut)
	m.failOver(1)
	s.converge()
}

func TestStaleMetadataDoesNotUndoAFence(t *testing.T) {
	s, m := newManualScenario(t)
	s.isolate(1, 2, ids.NoBroker)
	s.isolate(3, ids.NoBroker)
	s.must(s.execute(m.proposal(1)).Items[0].Err)
	stale, deposed := s.image, m.leader()
	m.failOver(2)
	s.isolate(2, 3)
	s.node(3).process.applyImage(stale)
	res, err := m.append(deposed, m.term(deposed), m.newBatch(nil), nil)
	s.must(err)
	s.runFor(time.Second)
	s.require(m.end() == res.Base, "FenceHolds: a deposed leader committed a record")
	s.heal()
	s.converge()
}

func TestReplicaSetChangeKeepsAWorkingMajority(t *testing.T) {
	s, m := newManualScenario(t)
	s.isolateOnly(3)
	s.runFor(3 * time.Second)
	m.reassign(1, 3)
	s.runFor(time.Second)
	m.writeCommitted()
	s.heal()
	s.converge()
}

func TestLateProposalDoesNotReinstateAFollower(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	late := m.proposal(1)
	s.isolateOnly(3)
	m.writeCommitted()
	s.execute(late)
	m.checkCluster()
}

func TestLeaderDoesNotResumeWhileItsHandoverMaySucceed(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	p := m.leader()
	p.proposing = true // the test delivers the proposals
	p.manager.SetHealth(Draining)
	changes := p.manager.Proposals().Changes
	p.manager.SetHealth(Healthy)
	s.runFor(2 * time.Duration(handoverTicks) * TickInterval)
	s.execute(metadata.AlterPartitions{Broker: p.broker, Changes: changes})
	s.require(m.leader() != p, "the handover failed")
	m.checkCluster()
}

func TestFailoverWaitsForAMajorityDespiteASpareNode(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.converge()
	s.isolate(3, 1)
	m.writeCommitted()
	s.node(1).process.kill()
	s.node(2).process.kill()
	s.runFor(10 * time.Second)
	s.require(m.leader().broker == 3 && m.term(m.leader()) == nil, "the survivor is not waiting for a majority")
	s.require(!slices.Contains(m.partition().Replicas, 4), "the spare node became a replica")
	s.node(2).start(keepDisk)
	m.writeCommitted()
}

func TestLeaderReturnsAfterItsShardWasAbandoned(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, false)
	s.isolateOnly(1)
	m.writeCommitted()
	m.leader().kill()
	s.runFor(10 * time.Second)
	s.must(s.execute(metadata.AbandonShard{Topic: m.id.Topic}).Err)
	*m = *newLogModel(s, m.id) // the records were given up
	m.writeCommitted()
	s.models = nil // broker 1 has the abandoned records until it is reset
	s.heal()
	m.reassign(1, 2, 3)
	s.runFor(10 * time.Second)
	s.models = []*logModel{m}
	s.converge()
	s.require(m.leader().broker == 1, "the old leader did not rejoin")
}

func TestLostControllerResponsesStopOnlyLeaderShards(t *testing.T) {
	s, leased, _ := newScenario(t, metadata.ConsistencyLeader, true)
	quorum := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.converge()
	s.network.cut[route{ids.NoBroker, 1}] = true
	s.runFor(3 * simTiming.Expiry)
	s.require(leased.leader().broker == 1 && leased.term(leased.leader()) == nil, "the Leader shard moved or serves")
	quorum.writeCommitted()
	s.heal()
	leased.writeCommitted()
}

func TestDeposedLeaderWithASlowClockCommitsAndConfirmsNothing(t *testing.T) {
	s, m := newManualScenario(t)
	deposed := m.leader()
	deposed.clockRate, deposed.leaseEnd = 100, s.now+time.Hour
	s.isolate(1, 2, ids.NoBroker)
	m.failOver(2)
	m.writeCommitted()
	committed, term := m.end(), m.term(deposed)
	s.require(term != nil, "the old leader already knows its successor")
	m.produce(deposed, term)
	m.confirm(deposed, term)
	s.runFor(5 * time.Second)
	s.require(m.end() == committed && term.Ended() != nil, "FenceHolds: a deposed leader continued")
}

func TestLeaseOnAHalfSpeedClockIsSafeWhileHeartbeatsArrive(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	leader := m.leader()
	leader.clockRate = 2
	s.runFor(10 * simTiming.Expiry)
	m.writeCommitted()
	s.require(m.leader() == leader, "the leader was replaced")
}

func TestFailoverSurvivesAChangeOfTheController(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.writeCommitted()
	s.isolate(1, 2, 3, ids.NoBroker)
	s.runFor(700 * time.Millisecond) // the followers are about to report the leader
	s.electController()
	s.runUntil("a failover", 2*time.Second, func() bool { return m.partition().Leader != 1 })
	m.writeCommitted()
}

func TestAbandoningAWipedLeaderKeepsTheFollowersRecords(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, false)
	m.writeCommitted()
	s.runFor(500 * time.Millisecond) // the followers have the records, but are not promotable yet
	m.leader().kill()
	s.node(1).start(wipeDisk)
	s.must(s.execute(metadata.AbandonShard{Topic: m.id.Topic}).Err)
	m.writeCommitted()
	s.converge()
}

func TestWriteAdmittedBeforeALongPauseIsRejected(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	paused := m.leader()
	term := m.term(paused)
	paused.pausedUntil = s.now + time.Minute
	s.runUntil("a failover", 10*time.Second, func() bool { return m.leader() != paused })
	_, err := m.append(paused, term, m.newBatch(nil), nil)
	s.require(errors.Is(err, ErrLeaseExpired), "the append did not report the expired lease")
}
