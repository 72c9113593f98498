package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func TestAlterPartitionsChangesOneMemberAtATime(t *testing.T) {
	f := newTestFleet(t, 3, "", brokerSet{1})
	f.alter(errcode.InvalidReplicaAssignment, metadata.PartitionChange{Replicas: brokerSet{1, 2}})
	f.run(errcode.OK,
		metadata.ReassignPartitions{Changes: []metadata.Reassignment{{Topic: topicID(1), Replicas: brokerSet{3, 2}}}})
	for _, set := range []brokerSet{{1, 2, 3}, {2}, {}, {1, 1}, {1, 2, 2}, {1, 4}} {
		f.alter(errcode.InvalidReplicaAssignment, metadata.PartitionChange{Replicas: set})
	}
	f.alter(errcode.OK, metadata.PartitionChange{Replicas: brokerSet{1, 2}})
	f.alter(errcode.InvalidUpdateVersion, metadata.PartitionChange{Version: 1})
	f.alter(errcode.OK, metadata.PartitionChange{Replicas: brokerSet{1, 2, 3}})
	f.expect("leader 1 of [1 2 3], epoch 2 since 0, target [3 2]")
	f.alter(errcode.InvalidRequest, metadata.PartitionChange{Leader: 2})
	f.alter(errcode.OK, metadata.PartitionChange{Leader: 2, NewTerm: true})
	f.run(errcode.NotLeader, metadata.AlterPartitions{Broker: 1, Changes: []metadata.PartitionChange{{Topic: topicID(1)}}})
	f.alter(errcode.OK, metadata.PartitionChange{Replicas: brokerSet{2, 3}})
	f.expect("leader 2 of [3 2], epoch 4 since 3")
}

func TestConsistencyChangesWhenLeaderAdoptsIt(t *testing.T) {
	f := newTestFleet(t, 3, "leader", brokerSet{1, 2, 3})
	cmd := metadata.UpdateStream{Stream: metadata.TopicRef{ID: topicID(1)}, Consistency: metadata.ConsistencyQuorum}
	f.run(errcode.OK, cmd)
	f.update(suspicions{2: {1}, 3: {1}})
	f.alter(errcode.OK, metadata.PartitionChange{AdoptConsistency: true})
	f.expect("leader 1 of [1 2 3], epoch 1 since 0, recovering [2 3]")
	cmd.Consistency = metadata.ConsistencyLeader
	f.run(errcode.OK, cmd)
	f.alter(errcode.OK, metadata.PartitionChange{AdoptConsistency: true})
	f.expect("leader 1 of [1 2 3], epoch 2 since 0, withdrawn [2 3]")
}

func TestDeltaContainsOnlyChangedPartitions(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1, 2}, brokerSet{1, 2})
	before := f.image
	f.alter(errcode.OK, metadata.PartitionChange{Lagging: brokerSet{2}})
	if d := newDelta(before, f.image); len(d.Topics) != 0 || len(d.PartitionUpdates) != 1 {
		t.Errorf("got %v", d)
	}
}
