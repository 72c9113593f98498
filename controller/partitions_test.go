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

func TestCommandForAMissingPartitionIsRejected(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.update(nil, 1)
	for _, cmd := range []metadata.AbandonShard{
		{Topic: topicID(2)}, {Topic: topicID(1), Partition: -1}, {Topic: topicID(1), Partition: 1},
	} {
		f.reject(errcode.UnknownShard, "does not exist", cmd)
	}
	f.run(errcode.OK, metadata.AbandonShard{Topic: topicID(1)})
}

func TestStoppingLeaderHandsOverOnlyToAnAvailableBroker(t *testing.T) {
	f := newTestFleet(t, 3, "leader", brokerSet{1, 2, 3})
	f.stop(1)
	f.stop(2)
	f.alter(errcode.OK, metadata.PartitionChange{Withdrawn: brokerSet{2, 3}})
	f.alter(errcode.EligibleLeadersNotAvailable, metadata.PartitionChange{Leader: 2, NewTerm: true})
	f.expect("leader 1 of [1 2 3], epoch 0 since 0, withdrawn [2 3]")
	f.alter(errcode.OK, metadata.PartitionChange{Leader: 3, NewTerm: true, Withdrawn: brokerSet{2, 3}})
	f.expect("leader 3 of [1 2 3], epoch 1 since 1, withdrawn [2]")
}

func TestHandoverOfAnInMemoryShardLeavesNoReplicaBehind(t *testing.T) {
	f := newTestFleet(t, 2, "")
	f.run(errcode.OK, metadata.CreateStreams{Streams: []metadata.NewStream{newTestStream(1, "s")}})
	move := metadata.ShardMove{Topic: topicID(1), From: brokerSet{1}, To: brokerSet{2}, Reason: metadata.MoveOperator}
	f.run(errcode.OK, metadata.MoveShards{Moves: []metadata.ShardMove{move}})
	f.alter(errcode.OK, metadata.PartitionChange{NewTerm: true})
	f.expect("leader 1 of [1], epoch 1 since 1, target [2]")
	f.alter(errcode.OK, metadata.PartitionChange{Leader: 2, NewTerm: true, Replicas: brokerSet{1, 2}})
	f.expect("leader 2 of [2], epoch 2 since 2")
}

func TestDirectoriesAreRememberedUntilTheLeaderIsComplete(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
	f.startOn(2, "new", 0)
	f.startOn(3, "new", 0)
	f.alter(errcode.OK, metadata.PartitionChange{Recovering: brokerSet{2, 3}})
	f.expectDetails("replaced [2 3], remembered [2 3]")
	f.alter(errcode.OK, metadata.PartitionChange{Recovering: brokerSet{2, 3}, LeaderComplete: true})
	f.expectDetails("replaced [2 3], complete")
}

func TestFollowerThatTheLeaderFindsBehindIsReplacedUntilItHasCaughtUp(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
	f.reboot(2) // it has kept its synced records
	f.alter(errcode.OK, metadata.PartitionChange{Lagging: brokerSet{3}, Recovering: brokerSet{2, 3}})
	f.expectDetails("lagging [3], replaced [3]")
	f.alter(errcode.OK, metadata.PartitionChange{Recovering: brokerSet{2}})
	f.expectDetails("")
}

func TestRecoveringFollowerIsReplacedWhenAQuorumShardBecomesAPair(t *testing.T) {
	for name, tc := range map[string]struct {
		level    string
		from, to brokerSet
		want     string
	}{
		"quorum_pair":    {"quorum", brokerSet{1, 2, 3}, brokerSet{1, 2}, "replaced [2]"},
		"leader_pair":    {"leader", brokerSet{1, 2, 3}, brokerSet{1, 2}, ""},
		"three_replicas": {"quorum", brokerSet{1, 2, 3, 4}, brokerSet{1, 2, 3}, ""},
		"existing_pair":  {"quorum", brokerSet{1, 2}, brokerSet{1, 2}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestFleet(t, 4, tc.level, tc.from)
			f.reboot(2)
			f.reassign(errcode.OK, tc.to...)
			f.alter(errcode.OK, metadata.PartitionChange{Replicas: tc.to, Recovering: brokerSet{2}})
			f.expectDetails(tc.want)
		})
	}
}

func TestOnlyAServingLeaderAdoptsAPendingLevel(t *testing.T) {
	const leader, quorum = metadata.ConsistencyLeader, metadata.ConsistencyQuorum
	for name, tc := range map[string]struct {
		selected []string
		change   metadata.PartitionChange
		level    metadata.Consistency
		want     string
	}{
		"adopted":   {[]string{"quorum"}, metadata.PartitionChange{AdoptConsistency: true}, quorum, "epoch 1 since 0, recovering [2 3]"},
		"not_asked": {[]string{"quorum"}, metadata.PartitionChange{}, leader, "epoch 0 since 0"},
		"new_term":  {[]string{"quorum"}, metadata.PartitionChange{AdoptConsistency: true, NewTerm: true}, leader, "epoch 1 since 1"},
		"unchanged": {nil, metadata.PartitionChange{AdoptConsistency: true}, leader, "epoch 0 since 0"},
		"reverted":  {[]string{"quorum", "leader"}, metadata.PartitionChange{AdoptConsistency: true}, leader, "epoch 0 since 0"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestFleet(t, 3, "leader", brokerSet{1, 2, 3})
			for _, level := range tc.selected {
				f.run(errcode.OK, setConfigs("felix.consistency="+level))
			}
			f.alter(errcode.OK, tc.change)
			f.expect("leader 1 of [1 2 3], " + tc.want)
			if got := f.topic().ConsistencyOf(&f.topic().Partitions[0]); got != tc.level {
				t.Errorf("the level is %v, want %v", got, tc.level)
			}
		})
	}
}

func TestWithdrawnFollowerIsReplacedWhenTheShardAdoptsQuorum(t *testing.T) {
	f := newTestFleet(t, 3, "leader", brokerSet{1, 2, 3})
	f.run(errcode.OK, setConfigs("felix.consistency=quorum"))
	f.alter(errcode.OK, metadata.PartitionChange{AdoptConsistency: true, Withdrawn: brokerSet{3}})
	f.expect("leader 1 of [1 2 3], epoch 1 since 0, recovering [2 3]")
	f.expectDetails("replaced [3]")
}

func TestOnlyAChangeOfTheLevelInvalidatesTheLeadersProposal(t *testing.T) {
	for config, want := range map[string]errcode.Kind{
		"retention.ms=1000":        errcode.OK,
		"felix.consistency=quorum": errcode.OK, // the default for three replicas
		"felix.consistency=leader": errcode.InvalidUpdateVersion,
	} {
		f := newTestFleet(t, 3, "", brokerSet{1, 2, 3})
		f.run(errcode.OK, setConfigs(config))
		first := metadata.PartitionChange{Topic: topicID(1), Version: 0, Leader: 1, Replicas: brokerSet{1, 2, 3}}
		f.run(want, metadata.AlterPartitions{Broker: 1, Changes: []metadata.PartitionChange{first}})
	}
}
