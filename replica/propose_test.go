package replica

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// newProposalScenario returns a shard with one record, on the first nodes of a cluster with two spare ones. The
// proposals of its leader, broker 1, are left to the test.
func newProposalScenario(t *testing.T, f metadata.Features, level metadata.Consistency, replicas int) elections {
	s := newSimulation(t, 1, replicas+2, false)
	s.startWithFeatures(f)
	s.monitorPaused = true
	e := elections{s.createTopic(level, replicas, true)}
	s.converge()
	e.commitOne()
	e.leader().proposing = true
	return e
}

func newQuorumProposals(t *testing.T) elections {
	return newProposalScenario(t, metadata.AllFeatures, metadata.ConsistencyQuorum, 3)
}

// proposed takes the change that the leader proposes now. If there is none, the result repeats the assignment.
func (e elections) proposed() metadata.PartitionChange {
	if changes := e.leader().manager.Proposals().Changes; len(changes) > 0 {
		return changes[0]
	}
	p := e.partition()
	return metadata.PartitionChange{
		Leader: p.Leader, Replicas: p.Replicas, Lagging: p.Lagging(), Withdrawn: p.Withdrawn(), Recovering: p.Recovering(),
	}
}

// moveTo starts a move, of which all nodes learn at once.
func (e elections) moveTo(target ...ids.BrokerID) {
	e.reassign(target...)
	e.spreadImage()
}

// announceHealth sets the health of some followers, and delivers their announcements to the leader.
func (e elections) announceHealth(h Health, followers ...ids.BrokerID) {
	for _, b := range followers {
		e.sim.node(b).process.manager.SetHealth(h)
		deliver(e.sim.node(b).process, e.leader())
	}
}

// deleteOnLeader deletes the committed records. No follower has learned of that yet.
func (e elections) deleteOnLeader() {
	e.deletable = e.end()
	e.sim.must(e.term(e.leader()).AdvanceStart(e.end()))
}

// A node that reaches no peer may be losing its large packets, and must still be able to give up its shards.
func TestNodeThatReachesNoPeerProposesInBatchesThatFitAPacket(t *testing.T) {
	const shards = packetProposals + 3
	for reachesOne, want := range map[bool][2]int{true: {shards, 0}, false: {packetProposals, 3}} {
		s := newSimulation(t, 1, 3, false)
		for range shards {
			s.createTopic(metadata.ConsistencyQuorum, 3, true)
		}
		s.runFor(time.Second)
		e := elections{s.models[0]}
		manager := e.leader().manager
		manager.SetPeer(3, false)
		if !reachesOne {
			manager.SetPeer(2, false)
		}
		e.tick(toTicks(2 * time.Second)) // until the followers are lagging
		if got := [2]int{len(manager.Proposals().Changes), len(manager.Proposals().Changes)}; got != want {
			t.Errorf("reaches a peer: %t, but the batches have %v changes, want %v", reachesOne, got, want)
		}
	}
}

func TestFollowerProposesNoChanges(t *testing.T) {
	s, _ := newManualScenario(t)
	s.restart(2, keepDisk)
	p := s.node(2).process
	p.proposing = true
	s.require(len(p.manager.Proposals().Changes) == 0, "each restarted follower burdens the controller with a proposal")
}

// The statement keeps the shard online if the other follower is replaced too, so the leader's log must win any fence.
func TestLeaderStatesThatItIsCompleteOnceAndOnlyAfterStoringItsMarker(t *testing.T) {
	e := newQuorumProposals(t)
	s := e.sim
	s.isolateOnly(3)
	s.replaceDisk(3)
	e.appoint(metadata.PartitionChange{Leader: 2, Lagging: []ids.BrokerID{3}, Recovering: []ids.BrokerID{3}})
	s.require(e.storeProposals() == 0, "the leader changes the metadata before it has compared the logs")
	e.fenceWith(1)
	s.require(e.storeProposals() == 0, "the leader changes the metadata before it has stored its marker")
	e.work(2)
	e.storeProposals()
	s.require(e.partition().LeaderComplete(), "the replacement of another disk would take the shard offline")
	s.require(e.storeProposals() == 0, "the leader keeps changing the metadata for as long as the copy takes")
}

func TestLeaderVouchesOnlyForASuccessorThatHasEveryRecord(t *testing.T) {
	for _, delivered := range []bool{true, false} {
		e := newQuorumProposals(t)
		e.writeOne()
		e.exchange(3)
		e.leader().manager.SetHealth(Draining)
		if delivered {
			e.exchange(2)
		}
		e.tick(toTicks(time.Second))
		c := e.proposed()
		e.sim.require(c.Leader == 2, "broker 2 is not the successor")
		if c.LeaderComplete != delivered {
			t.Errorf("the successor has the last commit: %t, but may serve as the only copy: %t", delivered, c.LeaderComplete)
		}
	}
}

// A leader passes on only the statement that it could make about itself.
func TestLeaderVouchesForASuccessorOnlyOnceItIsCompleteItself(t *testing.T) {
	for _, stored := range []bool{true, false} {
		e := newQuorumProposals(t)
		e.elect(2, 1)
		if stored {
			e.work(2) // its marker
		}
		e.exchange(1)
		e.work(1)
		e.exchange(1)
		e.leader().manager.SetHealth(DiskFailing)
		c := e.proposed()
		e.sim.require(c.Leader == 1, "broker 1 is not the successor")
		if c.LeaderComplete != stored {
			t.Errorf("the leader has stored its marker: %t, but lets its successor serve as the only copy: %t",
				stored, c.LeaderComplete)
		}
	}
}

func TestLeaderRecordsItselfAsLaggingOnlyIfItHandsOverDuringItsFence(t *testing.T) {
	e := newQuorumProposals(t)
	s, manager := e.sim, e.leader().manager
	manager.SetHealth(Draining)
	c := e.proposed()
	s.require(c.Leader == 2 && len(c.Lagging) == 0, "an ordinary handover shrinks the set of in-sync replicas")

	e.appoint(metadata.PartitionChange{Leader: 1})
	e.exchange(2)
	c = e.proposed()
	s.require(c.Leader == 2 && slices.Contains(c.Lagging, 1), "a replica whose log was not compared counts as in sync")

	e.setFollowers(false) // the proposal is lost, and so is the successor
	e.tick(toTicks(time.Second))
	c = e.proposed()
	s.require(c.Leader == 1 && len(c.Lagging) == 0, "a leader that continues is not among its own in-sync replicas")
}

// The controller assumes that each replica of a Quorum pair is complete. A commit by two of three is not enough.
func TestOnlyAQuorumShardThatShrinksToAPairMarksItsFollowerAsRecovering(t *testing.T) {
	for level, want := range map[metadata.Consistency]bool{
		metadata.ConsistencyQuorum: true, metadata.ConsistencyLeader: false,
	} {
		e := newProposalScenario(t, metadata.AllFeatures, level, 3)
		e.moveTo(1, 2)
		c := e.proposed()
		if got := slices.Contains(c.Recovering, 2); len(c.Replicas) != 2 || got != want {
			t.Errorf("%v: in the set %v, the follower is barred from a failover: %t, want %t", level, c.Replicas, got, want)
		}
	}
}

// newReinstatement returns a Leader shard whose broker 3 is withdrawn, but has all records.
func newReinstatement(t *testing.T) elections {
	e := newProposalScenario(t, metadata.AllFeatures, metadata.ConsistencyLeader, 3)
	e.appoint(metadata.PartitionChange{Leader: 1, Withdrawn: []ids.BrokerID{3}})
	e.exchange(3)
	e.replicate(2)
	e.replicate(3)
	return e
}

func TestCommitWaitsForAFollowerThatAnEarlierAttemptOfAProposalMayReinstate(t *testing.T) {
	e := newReinstatement(t)
	s := e.sim
	s.require(len(e.proposed().Withdrawn) == 0, "the first attempt does not reinstate the follower")
	e.leader().manager.SetPeer(3, false)
	e.tick(toTicks(2 * time.Second))
	retry := e.proposed()
	s.require(slices.Contains(retry.Withdrawn, 3), "the retry does not withdraw the follower")
	e.writeOne()
	e.replicate(2)
	s.require(e.end() == 1, "the controller could store the first attempt, and promote a replica that lacks a commit")
	e.alter(retry)
	e.check()
	s.require(e.end() == 2, "the commit still waits, although the first attempt can no longer take effect")
}

func TestFollowerIsReinstatedOnlyOnceItHasDeletedWhatTheLeaderHas(t *testing.T) {
	e := newReinstatement(t)
	e.deleteOnLeader()
	e.sim.require(slices.Contains(e.proposed().Withdrawn, 3), "a failover could bring the deleted records back")
	e.tick(1)
	e.replicate(3)
	e.sim.require(len(e.proposed().Withdrawn) == 0, "a follower that has caught up cannot take over")
}

func TestRetryOfAReportCoversNoFurtherRecords(t *testing.T) {
	e := newProposalScenario(t, modeG, metadata.ConsistencyQuorum, 3)
	writeEverywhere := func() {
		e.writeOne()
		e.replicate(2)
		e.replicate(3)
	}
	writeEverywhere()
	first := e.proposed()
	writeEverywhere()
	e.tick(toTicks(time.Second))
	e.sim.require(len(e.leader().manager.Proposals().Changes) == 1, "the report was not repeated")
	e.alter(first)
	e.sim.require(e.on(1).Term().ReadLimit() == 2, "a report has committed a record that was written after it")
	e.storeProposals()
	e.sim.require(e.on(1).Term().ReadLimit() == 3, "the next report has not committed that record")
}

func TestNewLeaderWithdrawsNoFollowerBeforeItHasComparedTheLogs(t *testing.T) {
	e := newProposalScenario(t, metadata.AllFeatures, metadata.ConsistencyLeader, 3)
	// This is what broker 1 leaves if it hands over during its fence.
	e.appoint(metadata.PartitionChange{Leader: 2, Lagging: []ids.BrokerID{1}})
	e.sim.require(len(e.proposed().Withdrawn) == 0, "the shard loses a successor that may have more records")
	e.fenceWith(3)
	e.sim.require(slices.Contains(e.proposed().Withdrawn, 1), "commits keep waiting for a lagging follower")
}

func TestLaggingFollowerThatCatchesUpIsNotRecordedAsInSyncIfItHasSinceDisconnected(t *testing.T) {
	for _, disconnects := range []bool{false, true} {
		s, m := newLagScenario(t, metadata.ConsistencyQuorum)
		s.runFor(time.Second)
		m.leader().proposing = true
		clear(s.network.narrow)
		s.runFor(3 * time.Second)
		if disconnects {
			m.leader().manager.SetPeer(3, false)
		}
		if lagging := slices.Contains(elections{m}.proposed().Lagging, 3); lagging != disconnects {
			t.Errorf("disconnected: %t, but counts toward min.insync.replicas: %t", disconnects, !lagging)
		}
	}
}

func TestLearnerJoinsAsWithdrawnBecauseNoCommitHasWaitedForIt(t *testing.T) {
	for level, f := range map[metadata.Consistency]metadata.Features{
		metadata.ConsistencyLeader: metadata.AllFeatures, metadata.ConsistencyQuorum: modeG,
	} {
		e := newProposalScenario(t, f, level, 3)
		e.moveTo(1, 2, 3, 4)
		e.sim.runFor(time.Second)
		if c := e.proposed(); len(c.Replicas) != 4 || !slices.Equal(c.Withdrawn, []ids.BrokerID{4}) {
			t.Errorf("%v: of %v, %v are withdrawn; a failover to broker 4 could lose commits", level, c.Replicas, c.Withdrawn)
		}
	}
}

func TestFollowerThatHasLostRecordsUnnoticedIsWithdrawnAtOnce(t *testing.T) {
	s, m, _ := newScenario(t, metadata.ConsistencyLeader, true)
	n := s.node(2)
	old := n.disk.ProcessKillImage()
	m.writeCommitted()
	s.converge()
	m.leader().proposing = true
	s.dropRecordsFrom(1)
	s.rollBack(n, func() { n.disk = old })
	s.runFor(500 * time.Millisecond)
	withdrawn := elections{m}.proposed().Withdrawn
	s.require(slices.Equal(withdrawn, []ids.BrokerID{2}), "commits wait for a follower that must first be refilled")
}

func TestLaggingFollowerHasRecoveredWithItsFormerRecordsUnlessItsDiskWasReplaced(t *testing.T) {
	for fate, want := range map[diskFate]bool{loseUnsynced: false, wipeDisk: true} {
		e := newQuorumProposals(t)
		s := e.sim
		s.restart(3, fate)
		s.runFor(2 * time.Second)
		s.network.narrow[route{1, 3}] = true
		e.writeCommitted()
		s.runFor(4 * time.Second)
		if got := slices.Contains(e.proposed().Recovering, 3); got != want {
			t.Errorf("disk replaced: %t, but operators must wait before they stop another node: %t", want, got)
		}
	}
}

func TestFollowerRecoversOnlyOnceTheNewLeaderHasCommittedItsInheritedRecords(t *testing.T) {
	e := newQuorumProposals(t)
	e.appoint(metadata.PartitionChange{Leader: 2, Recovering: []ids.BrokerID{3}})
	e.fenceWith(1)
	e.exchange(3)
	e.work(3)
	e.exchange(3)
	e.sim.require(slices.Contains(e.proposed().Recovering, 3), "the next fence would trust a log that may not last")
	e.work(2)
	e.sim.require(len(e.proposed().Recovering) == 0, "a follower with all records does not count in a fence")
}

func TestLeaderAdoptsALevelOnlyIfTheShardStaysAvailableAndKeepsItsCommits(t *testing.T) {
	const leader, quorum = metadata.ConsistencyLeader, metadata.ConsistencyQuorum
	slowFollowers := func(e elections) {
		e.sim.dropRecordsFrom(1)
		e.writeOne()
		e.sim.runFor(3 * time.Second)
	}
	moveTo := func(target ...ids.BrokerID) func(elections) {
		return func(e elections) { e.moveTo(target...) }
	}
	for name, c := range map[string]struct {
		from, to metadata.Consistency
		replicas int
		before   func(elections)
		risk     string // of adopting the level; empty if the leader must adopt it
	}{
		"a pair":                         {leader, quorum, 2, func(elections) {}, ""},
		"a pair that replaces a member":  {leader, quorum, 2, moveTo(1, 3), ""},
		"a pair that grows":              {leader, quorum, 2, moveTo(1, 2, 3), "one failure would stop the move"},
		"three replicas that grow":       {leader, quorum, 3, moveTo(1, 2, 3, 4), ""},
		"lagging followers":              {leader, quorum, 3, slowFollowers, "writes would wait for a backlog"},
		"lagging followers, less strict": {quorum, leader, 3, slowFollowers, ""},
		"followers that have just left": {
			leader, quorum, 3, func(e elections) { e.setFollowers(false) },
			"the shard would stop",
		},
		"a deletion is pending": {quorum, leader, 3, elections.deleteOnLeader, "deleted records could reappear"},
		"a handover is pending": {quorum, leader, 3, func(e elections) {
			e.writeOne()
			e.leader().manager.SetHealth(Draining)
		}, "the new epoch would cancel the handover"},
		"inherited records cannot commit": {
			quorum, leader, 3, elections.restartOnFullFollowers,
			"the level would change before the leader knows what is committed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newProposalScenario(t, metadata.AllFeatures, c.from, c.replicas)
			c.before(e)
			e.setLevel(c.to.String())
			e.spreadImage()
			adopts := e.proposed().AdoptConsistency
			e.sim.require(adopts || c.risk != "", "the new level does not take effect")
			e.sim.require(!adopts || c.risk == "", c.risk)
		})
	}
}

// restartOnFullFollowers starts a term of broker 1, which inherits a record that brokers 2 and 3 have no space for.
func (e elections) restartOnFullFollowers() {
	e.sim.exhaustDisks(2, 3)
	e.writeOne()
	e.sim.runFor(300 * time.Millisecond)
	e.startNewTerm(1)
	e.sim.runFor(700 * time.Millisecond)
}

// wantStep stores the leader's proposal, if it has one, and requires that the shard then has the given replicas.
func (e elections) wantStep(risk string, want ...ids.BrokerID) {
	e.sim.t.Helper()
	e.storeProposals()
	got := e.partition().Replicas
	e.sim.require(slices.Equal(got, want), fmt.Sprintf("%s: the next replica set is %v, want %v", risk, got, want))
}

func TestMemberIsRemovedOnlyWhileTheOthersFormAWorkingMajority(t *testing.T) {
	e := newQuorumProposals(t)
	e.leader().manager.SetPeer(3, false) // it is not lagging yet
	e.moveTo(1, 3)
	e.wantStep("the shard would stop", 1, 2, 3)
	e.leader().manager.SetPeer(3, true)
	e.exchange(3)
	e.wantStep("the move does not continue", 1, 3)
}

func TestFullMemberIsRemovedWithoutAWorkingMajorityOnlyWhileItIsKnownToBeFull(t *testing.T) {
	e := newQuorumProposals(t)
	e.announceHealth(DiskFailing, 2, 3)
	e.leader().manager.SetPeer(2, false)
	e.moveTo(1, 3)
	e.wantStep("the member may be returning with free space", 1, 2, 3)
	e.leader().manager.SetPeer(2, true)
	e.exchange(2)
	e.wantStep("the move cannot free the disk", 1, 3)
}

func TestAbsentMemberIsNotRemovedWhileTheOtherFollowerIsFull(t *testing.T) {
	e := newQuorumProposals(t)
	s := e.sim
	s.node(3).process.kill()
	s.exhaustDisks(2)
	e.writeOne()
	s.runFor(2 * time.Second)
	e.moveTo(1, 2)
	e.wantStep("the return of broker 3 would no longer let writes commit", 1, 2, 3)
	s.freeDisks()
	s.runFor(3 * time.Second)
	e.wantStep("the move does not continue", 1, 2)
}

func TestReplicaSetChangesOnlyOnceAMajorityHasTheDeletions(t *testing.T) {
	e := newQuorumProposals(t)
	e.deleteOnLeader()
	e.moveTo(1, 3)
	e.wantStep("deleted records could reappear", 1, 2, 3)
	e.tick(1)
	e.replicate(2)
	e.wantStep("the move does not continue", 1, 3)
}

func TestSingleReplicaWaitsForItsSecondLearnerOnlyIfItWouldOtherwiseBecomeAQuorumPair(t *testing.T) {
	for _, c := range []struct {
		level        metadata.Consistency
		target, want []ids.BrokerID
		risk         string
	}{
		{metadata.ConsistencyQuorum, []ids.BrokerID{1, 2, 3}, []ids.BrokerID{1}, "either failure would stop the pair"},
		{metadata.ConsistencyQuorum, []ids.BrokerID{1, 2}, []ids.BrokerID{1, 2}, "the move would never finish"},
		{metadata.ConsistencyLeader, []ids.BrokerID{1, 2, 3}, []ids.BrokerID{1, 2}, "the shard still cannot fail over"},
	} {
		e := newProposalScenario(t, metadata.AllFeatures, c.level, 1)
		e.sim.network.narrow[route{1, 3}] = true
		e.moveTo(c.target...)
		e.sim.runFor(time.Second)
		e.wantStep(c.risk, c.want...)
	}
}

func TestLeaderThatCannotCommitAddsOnlyACompleteLearner(t *testing.T) {
	e := newQuorumProposals(t)
	s := e.sim
	e.restartOnFullFollowers()
	e.wantStep("no move was requested", 1, 2, 3)
	s.network.narrow[route{1, 4}] = true
	e.moveTo(1, 2, 4)
	s.runFor(time.Second)
	e.wantStep("a majority could lack committed records", 1, 2, 3)
	clear(s.network.narrow)
	s.runFor(2 * time.Second)
	e.deleteOnLeader()
	e.wantStep("deleted records could reappear", 1, 2, 3)
	s.runFor(time.Second)
	e.wantStep("the complete learner has not joined", 1, 2, 3, 4)
	s.runFor(time.Second)
	e.wantStep("the move cannot free the disk", 1, 2, 4)
}

func TestLeaderThatCannotCommitRemovesAMemberOnlyOnceItHasStoredItsMarker(t *testing.T) {
	e := newQuorumProposals(t)
	e.leader().working = true // the test runs the job that stores the marker
	e.restartOnFullFollowers()
	e.moveTo(1, 2)
	e.wantStep("no remaining replica would have the rank that protects the commits", 1, 2, 3)
	e.work(1)
	e.wantStep("the move cannot free the disk", 1, 2)
}

func TestLeaderThatCannotCommitRemovesAMemberOnlyOnceItHasStoredItsDeletions(t *testing.T) {
	e := newQuorumProposals(t)
	e.setRetention("-1")
	for range 18 { // enough for a sealed segment
		e.writeCommitted()
	}
	e.restartOnFullFollowers()
	var failure error = syscall.ENOSPC
	beforeAdvanceStart(e.on(1), func() error { return failure })
	e.sim.wantError(e.planExpiry().Issue(expireAll), failure)
	e.moveTo(1, 2)
	e.wantStep("deleted records could reappear", 1, 2, 3)
	failure = nil
	e.sim.runFor(2 * time.Second)
	e.wantStep("the move cannot free the disk", 1, 2)
}

// Its successor would not search a majority for the committed records, which the steps without a commit rely on.
func TestLeaderThatReportsItsCommitsChangesNoMemberWithoutACommit(t *testing.T) {
	e := newProposalScenario(t, modeG, metadata.ConsistencyQuorum, 3)
	e.restartOnFullFollowers()
	e.moveTo(1, 2)
	e.wantStep("a failover could lose committed records", 1, 2, 3)
	e.sim.freeDisks()
	e.leader().proposing = false
	e.leader().wake(&e.leader().proposing, e.leader().propose)
	e.sim.runUntil("the move", 10*time.Second, func() bool { return len(e.partition().Replicas) == 2 })
}
