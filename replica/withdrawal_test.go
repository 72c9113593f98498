package replica

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/metadata"
)

// withdrawThird kills broker 3, and waits until the leader of a Quorum shard has withdrawn it.
func (m *logModel) withdrawThird() {
	m.sim.node(3).process.kill()
	m.sim.runUntil("the withdrawal", 10*time.Second, func() bool { return slices.Contains(m.partition().Withdrawn(), 3) })
}

func TestShardSurvivesARebootOfItsLeaderBesideAWithdrawnFollower(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.withdrawThird()
	m.writeCommitted()
	s.restart(1, loseUnsynced)
	m.writeCommitted()
}

func TestWithdrawnFollowerCountsOnlyOnceItIsReinstated(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.withdrawThird()
	m.writeCommitted()
	p := m.leader()
	p.proposing = true // the controller hears nothing
	s.monitorPaused = true
	s.node(3).start(keepDisk)
	s.node(2).process.kill()
	end := m.end()
	m.write()
	s.runFor(time.Second)
	s.require(m.end() == end, "a commit depends on a replica that a fence would not search")
	p.proposing = false
	p.manager.opts.WakeProposer()
	m.writeCommitted()
}

func TestFenceWithoutAnIntactReplicaWaitsForAWithdrawnFollower(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.setRetention("-1")
	m.writeCommitted()
	s.converge()
	old := s.node(2).disk.ProcessKillImage()
	m.writeCommitted()
	s.converge()
	m.withdrawThird()
	s.node(1).process.kill()
	s.node(2).process.kill()
	s.node(2).disk = old
	s.node(2).start(loseUnsynced)
	s.replaceDisk(1)
	s.runFor(15 * time.Second) // the model fails if a leader serves
	s.node(3).start(keepDisk)
	s.converge()
}

// newPendingWithdrawal returns a Quorum shard whose leader wants to withdraw broker 3. The test delivers all messages.
func newPendingWithdrawal(t *testing.T, replicas int) elections {
	e := newProposalScenario(t, metadata.AllFeatures, metadata.ConsistencyQuorum, replicas)
	e.declareDown(3)
	return e
}

// declareDown disconnects the leader from b, lets the controller declare b down, and waits until b is lagging.
func (e elections) declareDown(b ids.BrokerID) {
	n, _ := e.sim.image.Node(b)
	e.sim.execute(metadata.UpdateFleet{Nodes: []metadata.NodeState{
		{Broker: b, Incarnation: n.Incarnation, LiveChanged: n.LiveChanged},
	}})
	e.spreadImage()
	e.leader().manager.SetPeer(b, false)
	e.tick(2 * graceTicks)
}

// returnToLeader connects the leader to b again, and replicates to it.
func (e elections) returnToLeader(b ids.BrokerID) {
	e.leader().manager.SetPeer(b, true)
	e.replicate(b)
}

func (e elections) proposesWithdrawal() bool { return slices.Contains(e.proposed().Withdrawn, 3) }

func TestFollowerStopsCountingWhenItsWithdrawalIsProposed(t *testing.T) {
	for _, stored := range []bool{false, true} {
		e := newPendingWithdrawal(t, 3)
		withdrawal := e.proposed() // the controller receives it much later
		e.sim.require(slices.Contains(withdrawal.Withdrawn, 3), "the follower is not withdrawn")
		e.returnToLeader(3)
		e.tick(backoffTicks)
		retry := e.proposed()
		e.sim.require(len(retry.Withdrawn) == 0, "a follower that has returned is withdrawn")
		end := e.end()
		e.writeOne()
		e.replicate(3)
		e.sim.require(e.end() == end, "a commit depends on a follower that may yet be withdrawn")
		if stored {
			e.alter(withdrawal)
			e.replicate(3)
			e.sim.require(e.end() == end, "a commit depends on a withdrawn follower")
			e.sim.require(e.leader().manager.Status()[0].Followers[1].Reason == ReasonWithdrawn, "status hides the cause")
			e.storeProposals()
		} else {
			e.alter(retry)
		}
		e.check()
		e.sim.require(e.end() > end, "the follower does not count again")
	}
}

func TestFollowerIsWithdrawnOnlyIfAMajorityWithoutItHasEverything(t *testing.T) {
	for name, c := range map[string]struct {
		before, remedy func(e elections)
	}{
		"a record": {
			func(e elections) { e.writeOne(); e.replicate(3) },
			func(e elections) { e.replicate(2) },
		},
		"a deletion": {
			func(e elections) { e.deleteOnLeader(); e.replicate(3) },
			func(e elections) { e.replicate(2) },
		},
		"the marker of a new term": {
			func(e elections) { e.elect(1, 2) },
			func(e elections) { e.replicate(2) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newQuorumProposals(t)
			c.before(e)
			e.declareDown(3)
			e.storeProposals()
			e.sim.require(len(e.partition().Withdrawn()) == 0, "only the leader has everything")
			c.remedy(e)
			e.storeProposals()
			e.sim.require(slices.Contains(e.partition().Withdrawn(), 3), "the follower is not withdrawn")
		})
	}
}

// Each of these states lasts only for a round trip or a disk write, so the test sets it directly.
func TestFollowerIsNotWithdrawnWhileTheRemainingMajorityIsInDoubt(t *testing.T) {
	for name, doubt := range map[string]func(*shard){
		"inherited records may be committed": func(s *shard) { s.lead.inheritedEnd[0] = s.logs[0].highWatermark + 1 },
		"the leader has not stored a deletion": func(s *shard) {
			s.logs[0].wantStart++
			s.link(2).logs[0].state.Start = s.logs[0].wantStart
		},
		"a previous directory may return": func(s *shard) { s.link(2).provisional = true },
	} {
		e := newQuorumProposals(t)
		e.declareDown(3)
		s := e.leader().replica(e.id).shard
		before := s.link(3).mayWithdraw()
		doubt(s)
		if after := s.link(3).mayWithdraw(); !before || after {
			t.Errorf("%s: the follower may be withdrawn before: %t, and after: %t", name, before, after)
		}
	}
}

func TestReturningFollowerStaysWithdrawnOnlyWhileItIsOfNoUse(t *testing.T) {
	e := newQuorumProposals(t)
	e.declareDown(3)
	e.storeProposals()
	s := e.leader().replica(e.id).shard
	returned, other := s.link(3), s.link(2)
	returned.heard = true
	stays := func(recovering, lagging bool) bool {
		return returned.absentFromQuorum(standing{recovering: recovering, lagging: lagging})
	}
	e.sim.require(stays(true, true), "a fence would wait for a follower that has lost its records")
	e.sim.require(!stays(false, true) && !stays(true, false), "a follower that is intact or in sync stays withdrawn")
	other.lag.lagging = true
	e.sim.require(!stays(true, true), "commits need the follower")
}

func TestFollowerIsNotWithdrawnWhileItsNodeIsLive(t *testing.T) {
	e := newQuorumProposals(t)
	e.leader().manager.SetPeer(3, false)
	e.tick(2 * graceTicks)
	e.sim.require(!e.proposesWithdrawal(), "a brief partition makes commits depend on the controller")
}

func TestWithdrawnFollowerIsNoPartOfTheMajorityForAnotherWithdrawal(t *testing.T) {
	e := newPendingWithdrawal(t, 3)
	e.storeProposals()
	e.returnToLeader(3)
	e.declareDown(2)
	e.sim.require(!slices.Contains(e.proposed().Withdrawn, 2), "both followers may be withdrawn at once")
}

func TestReplicaSetDoesNotChangeOnTheStrengthOfAWithdrawnFollower(t *testing.T) {
	e := newPendingWithdrawal(t, 3)
	e.storeProposals()
	e.returnToLeader(3)
	e.leader().manager.SetPeer(2, false)
	sh := e.on(1).shard
	e.sim.require(!sh.setHasCommitted(), "a fence of the next set might search no replica with the records")
	e.storeProposals()
	e.sim.require(sh.setHasCommitted(), "the reinstated follower does not count")
}

func TestWithdrawnFollowerDoesNotReplaceTheResponsesOfAFence(t *testing.T) {
	e := newPendingWithdrawal(t, 3)
	e.storeProposals()
	e.appoint(metadata.PartitionChange{Leader: 2, Lagging: []ids.BrokerID{3}, Withdrawn: []ids.BrokerID{3}})
	sh := e.on(2).shard
	ok, _ := sh.fenced()
	e.sim.require(!ok, "the fence is complete although no other replica has accepted the epoch")
	e.exchange(1)
	ok, lossy := sh.fenced()
	e.sim.require(ok && !lossy, "the fence is not complete with a majority")
}

func TestFiveReplicasSurviveTwoRebootsBesideTwoWithdrawnFollowers(t *testing.T) {
	s := newSimulation(t, 1, 5, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 5, true)
	s.converge()
	m.writeCommitted()
	s.node(4).process.kill()
	s.node(5).process.kill()
	s.runUntil("both withdrawals", 10*time.Second, func() bool { return len(m.partition().Withdrawn()) == 2 })
	m.writeCommitted()
	s.restart(1, loseUnsynced)
	s.restart(2, loseUnsynced)
	m.writeCommitted()
	s.heal()
	s.converge()
}

func TestShardSurvivesALostDiskBesideAWithdrawnFollower(t *testing.T) {
	for _, lost := range []ids.BrokerID{1, 2} {
		s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
		m.withdrawThird()
		m.writeCommitted()
		s.restart(lost, wipeDisk)
		m.writeCommitted()
		s.heal()
		s.converge()
	}
}

func TestChangesOfTheLevelKeepTheRecordsBesideAWithdrawnFollower(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.withdrawThird()
	for _, level := range []string{"leader", "quorum"} {
		m.setLevel(level)
		s.runUntil(level, 10*time.Second, func() bool { return m.partition().Former() == metadata.ConsistencyDefault })
		m.writeCommitted()
	}
	s.runUntil("the withdrawal", 10*time.Second, func() bool {
		return slices.Equal(m.partition().Withdrawn(), []ids.BrokerID{3}) && !slices.Contains(m.partition().Recovering(), 2)
	})
	s.restart(1, loseUnsynced)
	m.writeCommitted()
	s.heal()
	s.converge()
}

func TestWithdrawnFollowerIsReplacedByAMove(t *testing.T) {
	s := newSimulation(t, 1, 4, false)
	m := s.createTopic(metadata.ConsistencyQuorum, 3, true)
	s.converge()
	m.withdrawThird()
	m.writeCommitted()
	m.reassign(1, 2, 4)
	s.runUntil("the move", 10*time.Second, m.converged)
	s.restart(1, loseUnsynced)
	m.writeCommitted()
}

func TestWithdrawnFollowerIsReinstatedWhileTheOtherDiskIsFull(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.withdrawThird()
	m.writeCommitted()
	full := s.node(2).process
	full.fs.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Err: syscall.ENOSPC})
	full.manager.SetHealth(DiskFailing)
	s.node(3).start(wipeDisk)
	m.writeCommitted()
}

func TestAbandonSearchesAWithdrawnFollower(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.setRetention("-1")
	m.writeCommitted()
	s.converge()
	m.withdrawThird()
	s.models = nil // they require a majority of the copies
	s.node(1).process.kill()
	s.replaceDisk(2)
	s.node(3).start(keepDisk)
	s.runFor(10 * time.Second)
	s.require(m.term(m.leader()) == nil, "the shard serves although only its dead leader may have the last records")
	s.must(s.execute(metadata.AbandonShard{Topic: m.id.Topic}).Err)
	s.runUntil("a term", 10*time.Second, func() bool { return m.term(m.leader()) != nil })
	s.require(m.term(m.leader()).ReadLimit() == m.end(), "the records of the withdrawn follower are lost")
}

func TestCutOffLeaderGivesWayAlthoughAFollowerIsWithdrawn(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
	m.withdrawThird()
	m.writeCommitted()
	l := m.leader().replica(m.id).shard.link(3)
	m.leader().proposing = true // it stays withdrawn
	s.node(3).start(keepDisk)
	s.runFor(time.Second)
	s.require(l.recorded.withdrawn && l.mayTakeOver(), "a fence would find the records that the follower lacks")
}
