package controller

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestGroupsTopicGrowsWithTheCluster(t *testing.T) {
	f := newTestFleet(t, 1, "")
	f.run(errcode.OK, metadata.CreateTopics{Topics: []metadata.NewTopic{metadata.GroupsTopic()}})
	for _, b := range (brokerSet{2, 3}) {
		if got := f.image.TopicByID(metadata.GroupsTopicID).ReplicationFactor; got != 1 {
			t.Errorf("the factor is %d before broker %d has joined", got, b)
		}
		f.run(errcode.OK, f.registration(b))
		f.update(nil)
	}
	topic := f.image.TopicByID(metadata.GroupsTopicID)
	var preferred [4]int
	for _, p := range topic.Partitions {
		if len(p.Target()) != 3 || topic.ConsistencyOf(&p) != metadata.ConsistencyQuorum {
			t.Fatalf("got %+v", p)
		}
		preferred[p.Target()[0]]++
	}
	if min(preferred[1], preferred[2], preferred[3]) != 5 {
		t.Errorf("preferred leaders by broker: %v", preferred[1:])
	}
}

func TestRaiseReplicationFactor(t *testing.T) {
	for level, want := range map[string]string{"": "quorum", "leader": "leader"} {
		one := brokerSet{1}
		f, ref := newTestFleet(t, 3, level, one, one, one), metadata.TopicRef{ID: topicID(1)}
		f.run(errcode.InvalidReplicationFactor, metadata.UpdateStream{Stream: ref, ReplicationFactor: 4})
		f.run(errcode.OK, metadata.UpdateStream{Stream: ref, ReplicationFactor: 3})
		f.run(errcode.InvalidRequest, metadata.UpdateStream{Stream: ref, ReplicationFactor: 2})
		f.converge(rand.New(rand.NewPCG(1, 0)))
		for b := range ids.BrokerID(3) {
			if got := f.image.Load(b + 1); got.Replicas != 3 {
				t.Errorf("broker %d has %+v", b+1, got)
			}
			if !slices.ContainsFunc(f.topic().Partitions, func(p metadata.Partition) bool { return p.Replicas[0] == b+1 }) {
				t.Errorf("broker %d is not a preferred leader", b+1)
			}
		}
		if got := f.topic().Consistency.String(); got != want {
			t.Errorf("level %q became %s, want %s", level, got, want)
		}
	}
}

// newGroupsFleet returns a cluster in which the groups topic was created on broker 1 before the others joined.
func newGroupsFleet(t *testing.T, nodes ids.BrokerID) testFleet {
	f := newTestFleet(t, 1, "")
	f.run(errcode.OK, metadata.CreateTopics{Topics: []metadata.NewTopic{metadata.GroupsTopic()}})
	for b := ids.BrokerID(2); b <= nodes; b++ {
		f.run(errcode.OK, f.registration(b))
	}
	return f
}

func (f testFleet) groupsTopic() *metadata.Topic { return f.image.TopicByID(metadata.GroupsTopicID) }

func TestGroupsTopicDoesNotGrowWhilePlacementIsPaused(t *testing.T) {
	for paused, want := range map[bool]int{true: 1, false: 3} {
		f := newGroupsFleet(t, 3)
		f.run(errcode.OK, metadata.PausePlacement{Paused: paused})
		f.update(nil)
		if got := f.groupsTopic().ReplicationFactor; got != want {
			t.Errorf("paused %v: the factor is %d, want %d", paused, got, want)
		}
	}
}

func TestGrowthOfTheGroupsTopicKeepsWhatAnOperatorAssigned(t *testing.T) {
	for _, target := range []brokerSet{{1, 2, 3}, {1, 2, 3, 4}} {
		for _, all := range []bool{false, true} {
			f, cmd := newGroupsFleet(t, 4), metadata.ReassignPartitions{}
			for i := range f.groupsTopic().Partitions {
				if all || i == 0 {
					cmd.Changes = append(cmd.Changes,
						metadata.Reassignment{Topic: metadata.GroupsTopicID, Partition: int32(i), Replicas: target})
				}
			}
			f.run(errcode.OK, cmd)
			f.update(nil)
			topic := f.groupsTopic()
			if got := topic.Partitions[0].Target(); !slices.Equal(got, target) {
				t.Errorf("the target is %v, want %v", got, target)
			}
			if all && topic.ReplicationFactor != len(target) {
				t.Errorf("the factor is %d, want %d", topic.ReplicationFactor, len(target))
			}
		}
	}
}

// Only the planner's moves count against the limits on moves.
func TestGroupsTopicThatHasGrownIsRepairedByThePlanner(t *testing.T) {
	f := newTestFleet(t, 3, "")
	groups := metadata.GroupsTopic()
	groups.ReplicationFactor = 3
	f.run(errcode.OK, metadata.CreateTopics{Topics: []metadata.NewTopic{groups}})
	f.update(nil, 2, 3)
	f.run(errcode.OK, metadata.AbandonShard{Topic: groups.ID})
	f.update(nil)
	if p := f.groupsTopic().Partitions[0]; len(p.Planned()) != 1 {
		t.Errorf("the replicas are planned as %v before the planner has run", p.Planned())
	}
	f.run(errcode.OK, f.plan())
	if p := f.groupsTopic().Partitions[0]; len(p.Planned()) != 3 {
		t.Errorf("the planner chose %v, want three replicas", p.Planned())
	}
}

func TestNativeStreamKeepsItsLevelWhenItsFactorIsRaised(t *testing.T) {
	f, stream := newTestFleet(t, 3, ""), newTestStream(1, "s")
	stream.Durable = true
	f.run(errcode.OK, metadata.CreateStreams{Streams: []metadata.NewStream{stream}})
	f.run(errcode.OK, setConfigs("felix.consistency"))
	f.run(errcode.OK, metadata.UpdateStream{Stream: stream.TopicRef, ReplicationFactor: 3})
	if got := f.topic(); got.ReplicationFactor != 3 || got.Consistency != metadata.ConsistencyLeader {
		t.Errorf("got factor %d and level %v, want 3 and leader", got.ReplicationFactor, got.Consistency)
	}
}

func TestInMemoryStreamKeepsItsOneReplica(t *testing.T) {
	f, stream := newTestFleet(t, 3, ""), newTestStream(1, "s")
	f.run(errcode.OK, metadata.CreateStreams{Streams: []metadata.NewStream{stream}})
	f.run(errcode.OK, metadata.UpdateStream{Stream: stream.TopicRef, ReplicationFactor: 1})
	f.reject(errcode.InvalidRequest, "not replicated", metadata.UpdateStream{Stream: stream.TopicRef, ReplicationFactor: 3})
	f.reassign(errcode.InvalidReplicaAssignment, 2)
	f.expect("leader 1 of [1], epoch 0 since 0")
}

func TestReassignmentValidation(t *testing.T) {
	const invalid = errcode.InvalidReplicaAssignment
	// Broker 3 is down, broker 4 is draining, and there is no broker 6.
	for name, tc := range map[string]struct {
		from, to brokerSet
		want     errcode.Kind
	}{
		"live_broker":       {brokerSet{1}, brokerSet{1, 2}, errcode.OK},
		"down_broker":       {brokerSet{1}, brokerSet{1, 3}, invalid},
		"draining_broker":   {brokerSet{1}, brokerSet{1, 4}, invalid},
		"unknown_broker":    {brokerSet{1}, brokerSet{1, 6}, invalid},
		"down_replica":      {brokerSet{1, 3}, brokerSet{1, 3, 2}, errcode.OK},
		"draining_replica":  {brokerSet{1, 4}, brokerSet{1, 4, 2}, errcode.OK},
		"duplicate":         {brokerSet{1}, brokerSet{1, 2, 2}, invalid},
		"empty":             {brokerSet{3}, brokerSet{}, invalid},
		"nothing_to_cancel": {brokerSet{1}, nil, errcode.NoReassignmentInProgress},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestFleet(t, 5, "", tc.from)
			f.update(nil, 3)
			f.run(errcode.OK, metadata.DrainNode{ID: "n4", Draining: true})
			f.reassign(tc.want, tc.to...)
			want := tc.from
			if tc.want == errcode.OK {
				want = tc.to
			}
			if got := f.topic().Partitions[0].Planned(); !slices.Equal(got, want) {
				t.Errorf("the planned replicas are %v, want %v", got, want)
			}
		})
	}
}
