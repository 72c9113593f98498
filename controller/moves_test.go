package controller

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

var testLimits = metadata.MoveLimits{Cluster: 8, PerNode: 5}

// plan returns the command that starts the next automatic moves.
func (f testFleet) plan(lost ...ids.BrokerID) metadata.MoveShards {
	plan := placement.New(f.image, placement.Conditions{Lost: lost})
	return metadata.MoveShards{Moves: plan.Admit(f.image, testLimits), Limits: testLimits}
}

func (f testFleet) reassign(want errcode.Kind, replicas ...ids.BrokerID) {
	f.t.Helper()
	f.run(want, metadata.ReassignPartitions{Changes: []metadata.Reassignment{{Topic: topicID(1), Replicas: replicas}}})
}

// converge starts moves and completes them in random order until none is left. It returns the number of copies.
func (f testFleet) converge(rnd *rand.Rand) (copies int) {
	for range 1000 {
		cmd, moving := f.plan(), 0
		f.run(errcode.OK, cmd)
		b := metadata.NewBuilder(f.image)
		newPartitionEditor(b).editAll(func(_ *metadata.Topic, p *metadata.Partition) {
			if p.Moving() {
				if moving++; rnd.IntN(2) == 0 {
					copies += len(without(p.Target(), p.Replicas...))
					p.Replicas = p.Target()
					finishTarget(p)
				}
			}
			p.Leader = p.Replicas[0]
		})
		if f.image = b.Build(f.image.Version() + 1); moving > testLimits.Cluster {
			f.t.Fatalf("%d shards are moving", moving)
		}
		if moving+len(cmd.Moves) == 0 {
			return copies
		}
	}
	f.t.Fatal("the moves do not end")
	return 0
}

func TestMovesBalanceNewBrokersAndDrainThem(t *testing.T) {
	testutil.SlowWithRace(t)
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			f, rnd, zoned := newTestFleet(t, 0, ""), rand.New(rand.NewPCG(seed, 0)), seed%2 == 0
			join := func(brokers ...ids.BrokerID) {
				for _, b := range brokers {
					c := f.registration(b)
					if zoned {
						c.Rack = fmt.Sprint(b % 3)
					}
					f.run(errcode.OK, c)
				}
			}
			join(1, 2, 3)
			for i := range 8 {
				n := newTestTopic(1, fmt.Sprint("t", i))
				n.ID, n.Durable, n.Partitions, n.ReplicationFactor = ids.TopicID{9, byte(i)}, true, 1+rnd.Int32N(20), 3
				f.run(errcode.OK, metadata.CreateTopics{Topics: []metadata.NewTopic{n}})
			}
			join(4, 5, 6)
			f.run(errcode.OK, metadata.StartRebalance{})
			if copies, least := f.converge(rnd), f.image.PartitionCount()*3/2; copies > least*5/4 {
				t.Errorf("%d copies, but %d suffice", copies, least)
			}
			f.expectBalanced(zoned)
			f.run(errcode.OK, metadata.FinishRebalance{Nodes: f.image.Nodes()})
			held := f.image.Copies(1)
			f.run(errcode.OK, metadata.DrainNode{ID: "n1", Draining: true})
			if copies := f.converge(rnd); copies != held {
				t.Errorf("draining %d replicas took %d copies", held, copies)
			}
			f.run(errcode.OK, metadata.RemoveNode{ID: "n1"})
		})
	}
}

func (f testFleet) expectBalanced(zoned bool) {
	shards := f.image.PartitionCount()
	for _, n := range f.image.Nodes() {
		l := f.image.Load(n.Broker)
		if l.Replicas < shards/2 || l.Replicas > shards/2+1 || l.Leaders < shards/6-2 || l.Leaders > shards/6+2 {
			f.t.Errorf("broker %d has %+v of %d shards", n.Broker, l, shards)
		}
	}
	for t := range f.image.EachTopic {
		for _, p := range t.Partitions {
			zones := convert(p.Replicas, func(b ids.BrokerID) ids.BrokerID { return b % 3 })
			if slices.Sort(zones); zoned && !slices.Equal(zones, brokerSet{0, 1, 2}) {
				f.t.Errorf("replicas %v share a zone", p.Replicas)
			}
		}
	}
}

func TestMovesSpareExplicitAssignmentsAndObeyAPause(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1}, brokerSet{1})
	f.run(errcode.OK, metadata.StartRebalance{})
	if !placement.New(f.image, placement.Conditions{}).Balanced {
		t.Error("a pinned shard would move")
	}
	f.run(errcode.OK, metadata.StartRebalance{Unpin: true})
	planned := f.plan()
	f.run(errcode.OK, metadata.PausePlacement{Paused: true})
	f.run(errcode.PolicyViolation, planned)
	f.run(errcode.OK, metadata.PausePlacement{})
	f.reassign(errcode.OK, 1)
	f.run(errcode.PolicyViolation, planned)
}

func TestBrokerThatWasFullStillReceivesDrainedReplicas(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.run(errcode.OK, metadata.DrainNode{ID: "n1", Draining: true})
	if plan := placement.New(f.image, placement.Conditions{Filled: brokerSet{2}}); len(plan.Moves) != 1 {
		t.Errorf("got %+v, want one move", plan)
	}
}

func TestDrainChoosesAnotherDestinationIfTheFirstFillsUp(t *testing.T) {
	f := newTestFleet(t, 3, "", brokerSet{1})
	f.run(errcode.OK, metadata.DrainNode{ID: "n1", Draining: true})
	first := f.plan()
	f.run(errcode.OK, first)
	full := first.Moves[0].To
	rollback := placement.New(f.image, placement.Conditions{Full: full, Filled: full}).Moves
	f.run(errcode.OK, metadata.MoveShards{Moves: rollback})
	next := placement.New(f.image, placement.Conditions{Filled: full}).Moves
	if len(rollback) != 1 || len(next) != 1 || slices.Equal(next[0].To, full) {
		t.Errorf("after the move to %v, got %+v and then %+v", full, rollback, next)
	}
}

func TestDrainPrefersABrokerThatWasFullToOneThatIs(t *testing.T) {
	f := newTestFleet(t, 3, "", brokerSet{1})
	f.run(errcode.OK, metadata.DrainNode{ID: "n1", Draining: true})
	moves := placement.New(f.image, placement.Conditions{Full: brokerSet{2}, Filled: brokerSet{2, 3}}).Moves
	if len(moves) != 1 || moves[0].To[0] != 3 {
		t.Errorf("got %+v, want a move to broker 3", moves)
	}
}

func TestMovesReplaceALostBroker(t *testing.T) {
	const unchanged = "leader 1 of [1 2 3], epoch 0 since 0"
	f := newTestFleet(t, 5, "", brokerSet{1, 2, 3})
	f.run(errcode.PolicyViolation, metadata.RemoveNode{ID: "n3"})
	f.update(nil, 3)
	f.run(errcode.OK, f.plan())
	f.expect(unchanged)
	f.run(errcode.OK, f.plan(3))
	f.expect(unchanged + ", target [1 2 4]")
	f.update(nil) // the broker returns first
	f.run(errcode.OK, f.plan(3))
	f.expect(unchanged)

	f.update(nil, 3)
	f.run(errcode.OK, metadata.RemoveNode{ID: "n3"})
	f.run(errcode.OK, f.plan())
	f.expect(unchanged + ", target [1 2 4]")
	f.update(nil, 3, 4) // the replacement fails while it is copying
	f.run(errcode.OK, f.plan())
	f.run(errcode.OK, f.plan())
	f.expect(unchanged + ", target [1 2 5]")
}

func TestMovesAvoidADestinationThatIsDrained(t *testing.T) {
	f := newTestFleet(t, 5, "", brokerSet{1, 2, 3})
	f.run(errcode.OK, metadata.DrainNode{ID: "n3", Draining: true})
	f.run(errcode.OK, f.plan())
	f.expect("leader 1 of [1 2 3], epoch 0 since 0, target [1 2 4]")
	f.run(errcode.OK, metadata.DrainNode{ID: "n4", Draining: true})
	f.run(errcode.OK, f.plan())
	f.run(errcode.OK, f.plan())
	f.expect("leader 1 of [1 2 3], epoch 0 since 0, target [1 2 5]")
}

func TestMovesReturnToTheOriginalReplicas(t *testing.T) {
	for _, undo := range []func(testFleet){
		func(f testFleet) { f.reassign(errcode.OK) },
		func(f testFleet) { f.update(nil, 4); f.run(errcode.OK, f.plan()) },
	} {
		f := newTestFleet(t, 5, "quorum", brokerSet{1, 2, 3})
		f.reassign(errcode.OK, 4, 5)
		f.alter(errcode.OK, metadata.PartitionChange{Replicas: brokerSet{1, 2, 3, 4}})
		undo(f)
		f.expect("leader 1 of [1 2 3 4], epoch 1 since 0, target [1 2 3]")
		if got := f.topic().ReplicationFactor; got != 3 {
			t.Errorf("the factor is %d", got)
		}
	}
}

func TestMovesOfTwoPlannersShareTheLimit(t *testing.T) {
	for _, limits := range []metadata.MoveLimits{{Cluster: 1}, {PerNode: 1}} {
		f := newTestFleet(t, 4, "", brokerSet{1, 2, 3}, brokerSet{2, 1, 3})
		f.update(nil, 3)
		moves := f.plan(3).Moves
		f.run(errcode.OK, metadata.MoveShards{Moves: moves[:1], Limits: limits})
		f.run(errcode.PolicyViolation, metadata.MoveShards{Moves: moves[1:], Limits: limits})
	}
}

func TestMovesAreConditional(t *testing.T) {
	f := newTestFleet(t, 3, "", brokerSet{1})
	f.reassign(errcode.OK, 3)
	stale := metadata.ShardMove{Topic: topicID(1), From: brokerSet{2}, To: brokerSet{1}, Reason: metadata.MoveRollback}
	f.run(errcode.PolicyViolation, metadata.MoveShards{Moves: []metadata.ShardMove{stale}})
	f.expect("leader 1 of [1], epoch 0 since 0, target [3]")
}

func TestMovesKeepTheLastGoodReplica(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1, 2})
	f.update(nil, 2)
	f.reassign(errcode.InvalidReplicaAssignment, 2)
	f.update(nil, 1, 2)
	f.run(errcode.PolicyViolation, metadata.RemoveNode{ID: "n1"})
	f.expect("leader 1 of [1 2], epoch 0 since 0, leader_down")
}

// move returns the command that gives partition 0 a target. An operator's move is pinned, as in the control API.
func (f testFleet) move(reason metadata.MoveReason, to ...ids.BrokerID) metadata.MoveShards {
	return metadata.MoveShards{Moves: []metadata.ShardMove{{
		Topic: topicID(1), From: f.topic().Partitions[0].Planned(), To: to, Reason: reason,
		Pin: reason == metadata.MoveOperator,
	}}}
}

// cancelMove returns the command with which an operator cancels the move of partition 0.
func (f testFleet) cancelMove() metadata.MoveShards {
	cmd := f.move(metadata.MoveRollback, f.topic().Partitions[0].Origin()...)
	cmd.Moves[0].Pin = true
	return cmd
}

// conflict checks that cmd fails with the given conflict code, and changes nothing.
func (f testFleet) conflict(code string, cmd metadata.Command) {
	f.t.Helper()
	_, res := Execute(f.image, cmd)
	if got, ok := errors.AsType[*metadata.ConflictError](firstError(res)); !ok || got.Code != code {
		f.t.Fatalf("%+v: got %v, want the conflict %s", cmd, firstError(res), code)
	}
	f.reject(errcode.PolicyViolation, "", cmd)
}

func (f testFleet) drain(b ids.BrokerID) {
	f.t.Helper()
	f.run(errcode.OK, metadata.DrainNode{ID: f.node(b).ID, Draining: true})
}

func (f testFleet) expectRebalance(want metadata.RebalanceState) {
	f.t.Helper()
	if got := f.image.MoveControl().Rebalance; got != want {
		f.t.Errorf("the rebalance is %v, want %v", got, want)
	}
}

// newInMemoryFleet is like newTestFleet for an in-memory stream with one shard, which is on broker 1.
func newInMemoryFleet(t *testing.T, nodes int) testFleet {
	f := newTestFleet(t, nodes, "")
	ref := metadata.TopicRef{ID: topicID(1), Tenant: "default", Namespace: "default", Name: "s"}
	stream := metadata.NewStream{TopicRef: ref, Shards: 1, ReplicationFactor: 1}
	f.run(errcode.OK, metadata.CreateStreams{Streams: []metadata.NewStream{stream}})
	f.expect("leader 1 of [1], epoch 0 since 0")
	return f
}

func TestMoveThrottleChangesOnlyTheGivenSettings(t *testing.T) {
	f := newTestFleet(t, 1, "")
	f.run(errcode.OK, metadata.StartRebalance{})
	for _, step := range []struct {
		cmd    metadata.ThrottleMoves
		rate   int64
		paused bool
	}{
		{metadata.ThrottleMoves{BytesPerSecond: new(int64(100))}, 100, false},
		{metadata.ThrottleMoves{CopiesPaused: new(true)}, 100, true},
		{metadata.ThrottleMoves{BytesPerSecond: new(int64(0))}, 0, true},
		{metadata.ThrottleMoves{CopiesPaused: new(false)}, 0, false},
	} {
		f.run(errcode.OK, step.cmd)
		if got := f.image.MoveControl(); got.BytesPerSecond != step.rate || got.CopiesPaused != step.paused {
			t.Errorf("copies run with %+v, want the rate %d and paused %v", got, step.rate, step.paused)
		}
	}
	f.expectRebalance(metadata.RebalanceRunning)
}

func TestNodeThrottleKeepsTheOtherRateAndOutlastsARestart(t *testing.T) {
	f := newTestFleet(t, 1, "")
	f.reject(errcode.InvalidRequest, "does not exist", metadata.ThrottleNode{Broker: 2, SendRate: new(int64(10))})
	f.run(errcode.OK, metadata.ThrottleNode{Broker: 1, SendRate: new(int64(10))})
	f.run(errcode.OK, metadata.ThrottleNode{Broker: 1, ReceiveRate: new(int64(20))})
	f.run(errcode.OK, f.registration(1))
	if n := f.node(1); n.SendRate != 10 || n.ReceiveRate != 20 {
		t.Errorf("the broker sends at %d and receives at %d, want 10 and 20", n.SendRate, n.ReceiveRate)
	}
}

func TestOnlyAnEmptyBrokerThatAcceptsShardsSchedulesARebalance(t *testing.T) {
	for name, c := range map[string]struct {
		event func(testFleet)
		want  metadata.RebalanceState
	}{
		"joins":     {func(f testFleet) { f.run(errcode.OK, f.registration(3)) }, metadata.RebalancePending},
		"goes down": {func(f testFleet) { f.update(nil, 2) }, metadata.RebalanceIdle},
		"restarts while it is drained": {
			func(f testFleet) { f.drain(2); f.run(errcode.OK, f.registration(2)) }, metadata.RebalanceIdle,
		},
		"is standalone": {func(f testFleet) { f.run(errcode.OK, metadata.RegisterNode{ID: "n3"}) }, metadata.RebalanceIdle},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestFleet(t, 2, "", brokerSet{1})
			c.event(f)
			f.expectRebalance(c.want)
		})
	}
}

func TestCancelledMoveKeepsARaisedReplicationFactor(t *testing.T) {
	for reason, target := range map[metadata.MoveReason]brokerSet{
		metadata.MoveOperator: {2},
		metadata.MoveRestore:  {1, 2, 3},
	} {
		f := newTestFleet(t, 3, "", brokerSet{1})
		f.run(errcode.OK, metadata.UpdateStream{Stream: metadata.TopicRef{ID: topicID(1)}, ReplicationFactor: 3})
		f.run(errcode.OK, f.move(reason, target...))
		f.run(errcode.OK, f.cancelMove())
		if got := f.topic().ReplicationFactor; got != 3 {
			t.Errorf("cancelling a move for %v lowered the factor to %d, so the shard stays unreplicated", reason, got)
		}
	}
}

func TestClientCannotCancelAReassignmentBackToAQuorumPair(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2})
	f.reassign(errcode.OK, 1, 2, 3)
	f.reject(errcode.InvalidReplicaAssignment, pairReason, f.asClient(f.cancelMove()))

	// Cancelling a repair keeps the factor, so the shard is only a pair until the next one.
	f = newTestFleet(t, 3, "quorum", brokerSet{1, 2})
	f.run(errcode.OK, metadata.UpdateStream{Stream: metadata.TopicRef{ID: topicID(1)}, ReplicationFactor: 3})
	f.run(errcode.OK, f.move(metadata.MoveRestore, 1, 2, 3))
	f.run(errcode.OK, f.asClient(f.cancelMove()))
	f.expect("leader 1 of [1 2], epoch 0 since 0")
}

func TestMalformedMoveIsRejected(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.run(errcode.OK, metadata.StartRebalance{Unpin: true})
	f.reject(errcode.InvalidRequest, "malformed", f.move(metadata.MoveDrain))
	f.reject(errcode.InvalidRequest, "malformed", f.move(metadata.MoveDisk+1, 2))
	f.run(errcode.OK, f.move(metadata.MoveDisk, 2))
	f.run(errcode.OK, f.cancelMove())
}

func TestPinStopsOnlyOptionalMovesAndOutlastsTheOthers(t *testing.T) {
	f := newTestFleet(t, 3, "", brokerSet{1})
	f.conflict(metadata.ConflictStalePlan, f.move(metadata.MoveBalance, 2))
	f.conflict(metadata.ConflictStalePlan, f.move(metadata.MoveDisk, 2))
	f.run(errcode.OK, f.move(metadata.MoveDrain, 2))
	f.conflict(metadata.ConflictStalePlan, f.move(metadata.MoveBalance, 3))
}

func TestOperatorMovesAndCancelsWhilePlacementIsPaused(t *testing.T) {
	f := newTestFleet(t, 3, "", brokerSet{1})
	f.run(errcode.OK, metadata.PausePlacement{Paused: true})
	f.conflict(metadata.ConflictStalePlan, f.move(metadata.MoveDrain, 2))
	f.run(errcode.OK, f.move(metadata.MoveOperator, 2))
	f.conflict(metadata.ConflictAlreadyMoving, f.move(metadata.MoveOperator, 3))
	f.run(errcode.OK, f.cancelMove())
	f.expect("leader 1 of [1], epoch 0 since 0")
}

func TestLateCancellationDoesNotUndoAFinishedMove(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.run(errcode.OK, f.move(metadata.MoveOperator, 2))
	cancel := f.cancelMove()
	f.alter(errcode.OK, metadata.PartitionChange{Replicas: brokerSet{1, 2}, Leader: 2, NewTerm: true})
	f.alter(errcode.OK, metadata.PartitionChange{Replicas: brokerSet{2}})
	f.conflict(metadata.ConflictStalePlan, cancel)
}

func TestOfflineShardCanCancelAMoveButNotStartOne(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.run(errcode.OK, f.move(metadata.MoveOperator, 2))
	f.update(nil, 1)
	f.run(errcode.OK, f.cancelMove()) // it drops no live replica, so it needs no live majority
	f.conflict(metadata.ConflictLeaderUnavailable, f.move(metadata.MoveOperator, 2))
}

func TestMoveNeedsAnEligibleDestination(t *testing.T) {
	for name, disable := range map[string]func(testFleet, ids.BrokerID){
		"down":     func(f testFleet, b ids.BrokerID) { f.update(nil, b) },
		"stopping": testFleet.stop,
		"draining": testFleet.drain,
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestFleet(t, 4, "", brokerSet{1, 2, 3})
			disable(f, 4)
			f.conflict(metadata.ConflictDestinationNotLive, f.move(metadata.MoveDrain, 1, 2, 4))

			f = newTestFleet(t, 4, "", brokerSet{1, 2, 3})
			disable(f, 2) // it has a copy already
			f.run(errcode.OK, f.move(metadata.MoveDrain, 1, 2, 4))
		})
	}
}

func TestGroupsTopicMovesOnlyToABrokerWithAKafkaListener(t *testing.T) {
	f := newGroupsFleet(t, 3)
	withKafka := f.registration(3)
	withKafka.KafkaHost = "h"
	f.run(errcode.OK, withKafka)
	moveTo := func(b ids.BrokerID) metadata.Command {
		return metadata.MoveShards{Moves: []metadata.ShardMove{{
			Topic: metadata.GroupsTopicID, From: brokerSet{1}, To: brokerSet{b}, Reason: metadata.MoveOperator,
		}}}
	}
	f.conflict(metadata.ConflictDestinationNotLive, moveTo(2))
	f.run(errcode.OK, moveTo(3))
}

func TestOperatorCannotDropALiveReplicaWithoutALiveMajority(t *testing.T) {
	f := newTestFleet(t, 4, "leader", brokerSet{1, 2, 3})
	f.update(nil, 2, 3)
	f.conflict(metadata.ConflictLastReplica, f.move(metadata.MoveOperator, 4, 2, 3))
	f.run(errcode.OK, f.move(metadata.MoveOperator, 1, 4, 3))
	f.run(errcode.OK, f.cancelMove())
	// A drain must not wait for the followers. The destination has all records before the leader leaves.
	f.drain(1)
	f.run(errcode.OK, f.move(metadata.MoveDrain, 4, 2, 3))
}

func TestMoveOfATieredShardKeepsALeaderThatHasTheStore(t *testing.T) {
	const operator, drain = metadata.MoveOperator, metadata.MoveDrain
	for name, c := range map[string]struct {
		withoutStore brokerSet
		reason       metadata.MoveReason
		to, want     brokerSet // want is nil if the move is rejected
	}{
		"new leader has it":           {brokerSet{3}, operator, brokerSet{2, 1, 3}, brokerSet{2, 1, 3}},
		"new leader lacks it":         {brokerSet{2}, operator, brokerSet{2, 1, 3}, nil},
		"new replica lacks it":        {brokerSet{4}, operator, brokerSet{4, 2, 3}, brokerSet{2, 4, 3}},
		"all of the target lack it":   {brokerSet{2, 3, 4}, operator, brokerSet{4, 2, 3}, nil},
		"the old leader lacks it too": {brokerSet{1, 2, 3, 4}, operator, brokerSet{4, 2, 3}, brokerSet{4, 2, 3}},
		"drain without an option":     {brokerSet{2, 3, 4}, drain, brokerSet{4, 2, 3}, brokerSet{4, 2, 3}},
		"drain of the leadership":     {brokerSet{2}, drain, brokerSet{2, 3, 1}, brokerSet{2, 3, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTieredFleet(t)
			for _, b := range c.withoutStore {
				f.run(errcode.OK, metadata.ReportTierStore{Broker: b})
			}
			if c.want == nil {
				f.conflict(metadata.ConflictDestinationNotLive, f.move(c.reason, c.to...))
				return
			}
			f.run(errcode.OK, f.move(c.reason, c.to...))
			if got := f.topic().Partitions[0].Planned(); !slices.Equal(got, c.want) {
				t.Errorf("the shard moves to %v, want %v", got, c.want)
			}
		})
	}
}

func TestInMemoryShardIsHandedOverOnlyToItsAvailableDestination(t *testing.T) {
	f := newInMemoryFleet(t, 3)
	handOver := func(want errcode.Kind, to ids.BrokerID) {
		t.Helper()
		f.alter(want, metadata.PartitionChange{Replicas: brokerSet{1, to}, Leader: to, NewTerm: true})
	}
	handOver(errcode.InvalidReplicaAssignment, 2)
	f.run(errcode.OK, f.move(metadata.MoveOperator, 2))
	handOver(errcode.InvalidReplicaAssignment, 3)
	f.update(nil, 2)
	handOver(errcode.EligibleLeadersNotAvailable, 2)
	f.update(nil)
	handOver(errcode.OK, 2)
	f.expect("leader 2 of [2], epoch 1 since 1")
}

func TestDrainNeedsAnotherBrokerThatAcceptsShards(t *testing.T) {
	f := newTestFleet(t, 3, "", brokerSet{1})
	f.drain(3)
	f.update(nil, 2)
	f.reject(errcode.EligibleLeadersNotAvailable, "no other broker", metadata.DrainNode{ID: "n1", Draining: true})
	f.update(nil)
	f.drain(1)
	f.update(nil, 2)
	f.drain(1) // a retry
	f.run(errcode.OK, metadata.DrainNode{ID: "n1"})
	if f.node(1).Draining {
		t.Error("the drain of the last live broker cannot be ended")
	}
}

func TestEndOfADrainStartsARebalance(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.run(errcode.OK, metadata.DrainNode{ID: "n1"}) // there is no drain to end
	f.drain(1)
	f.expectRebalance(metadata.RebalanceIdle)
	f.run(errcode.OK, metadata.DrainNode{ID: "n1"})
	f.expectRebalance(metadata.RebalanceRunning)
}
