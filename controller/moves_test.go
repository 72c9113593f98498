package controller

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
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
