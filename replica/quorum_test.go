package replica

import (
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestReachedByCountsTheLeaderAmongTheReplicas(t *testing.T) {
	sh := newElections(t, false).on(1).shard
	followers := map[ids.BrokerID]ids.Offset{2: 3, 3: 7}
	for _, c := range []struct {
		replicas  int
		own, want ids.Offset
	}{
		{replicas: 1, own: 9, want: 9},
		{replicas: 2, own: 9, want: 7},
		{replicas: 3, own: 9, want: 3},
		{replicas: 2, own: 1, want: 1},
	} {
		if got := sh.reachedBy(c.replicas, c.own, func(l *link) ids.Offset { return followers[l.broker] }); got != c.want {
			t.Errorf("with the leader at %d, %d replicas have reached %d, want %d", c.own, c.replicas, got, c.want)
		}
	}
}

func TestCommitWaitsForAFollowerWhoseReinstatementWasProposed(t *testing.T) {
	for proposed, want := range map[bool]ids.Offset{false: 1, true: 0} {
		e := newEmptyElections(t, metadata.AllFeatures, metadata.ConsistencyLeader)
		leader := e.leader().manager
		e.appoint(metadata.PartitionChange{Leader: 1, Withdrawn: []ids.BrokerID{3}})
		e.replicate(2)
		e.replicate(3)
		if proposed {
			e.sim.require(len(leader.Proposals().Changes[0].Withdrawn) == 0, "the leader does not reinstate broker 3")
		}
		leader.SetPeer(3, false)
		e.writeOne()
		e.replicate(2)
		if got := e.on(1).highWatermark; got != want {
			t.Errorf("with proposed=%t, the high watermark is %d, want %d", proposed, got, want)
		}
	}
}

func TestLeaderOnANewDirectoryCommitsOnlyOnceTheOldOneIsForgotten(t *testing.T) {
	e := newElections(t, false)
	s := e.sim
	e.writeOne()
	s.replaceDisk(2)
	e.reconnect()
	e.appoint(metadata.PartitionChange{Leader: 2, Recovering: []ids.BrokerID{2}})
	e.replicate(3)
	e.replicate(1)
	s.require(e.partition().RemembersDirectory(2), "the controller has forgotten the old directory")
	s.require(e.on(1).rank().Epoch == e.partition().Epoch, "no majority has the marker")
	s.require(e.on(2).highWatermark == 1, "the old directory would count as having a record that it lacks")
	e.storeProposals()
	s.require(e.on(2).highWatermark == 2, "the leader does not commit")
}

func TestLeaseConfirmsAPendingReadOnceTheShardReliesOnIt(t *testing.T) {
	for leased, want := range map[bool]error{true: nil, false: errPending} {
		e := newElections(t, false)
		read := outcome(e.term(e.leader()).Confirm, 0, Committed)
		e.setLevel("leader")
		e.spreadImage()
		e.sim.wantError(*read, errPending)
		if !leased {
			e.leader().leaseEnd = e.sim.now
		}
		e.storeProposals()
		e.sim.wantError(*read, want)
	}
}

// A new leader's fence ignores learners, so it would not find a record that only the old leader and a learner have.
func TestLearnerDoesNotCountTowardTheMajorityOfACommit(t *testing.T) {
	e := newEmptyElections(t, metadata.AllFeatures, metadata.ConsistencyQuorum)
	e.commitOne()
	e.reassign(1, 2, 4)
	e.spreadImage()
	e.writeOne()
	e.replicate(4)
	e.sim.require(e.on(4).storedEnd() == 2, "the learner lacks the record")
	e.sim.require(e.on(1).highWatermark == 1, "the leader and a learner have committed the record")
	e.replicate(2)
	e.sim.require(e.on(1).highWatermark == 2, "the leader and a member have not committed the record")
}
