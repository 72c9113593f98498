package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestRegistrationDetectsLostRecords(t *testing.T) {
	killed := func(*metadata.RegisterNode) {}
	rebooted := func(c *metadata.RegisterNode) { c.Rebooted = true }
	restored := func(c *metadata.RegisterNode) { c.PreviousIncarnation-- }
	wiped := func(c *metadata.RegisterNode) { c.Directory = "new" }
	for _, c := range []struct {
		level          string
		set, withdrawn brokerSet
		fault          func(*metadata.RegisterNode)
		want           string
	}{
		{"quorum", brokerSet{1, 2, 3}, nil, killed, "leader 2 of [1 2 3], epoch 1 since 1"},
		{"quorum", brokerSet{1, 2, 3}, nil, rebooted, "leader 2 of [1 2 3], epoch 1 since 1, recovering [1]"},
		{"quorum", brokerSet{2, 1, 3}, nil, killed, "leader 2 of [2 1 3], epoch 0 since 0"},
		{"quorum", brokerSet{2, 1, 3}, nil, restored, "leader 2 of [2 1 3], epoch 1 since 0, recovering [1]"},
		{"leader", brokerSet{1, 2}, nil, killed, "leader 1 of [1 2], epoch 1 since 1"},
		{"leader", brokerSet{1, 2}, nil, wiped, "leader 2 of [1 2], epoch 1 since 1, withdrawn [1], recovering [1]"},
		{
			"leader",
			brokerSet{1, 2},
			brokerSet{2},
			rebooted,
			"leader 1 of [1 2], epoch 1 since 1, withdrawn [2], recovering [1 2]",
		},
		{
			"leader",
			brokerSet{1, 2},
			brokerSet{2},
			wiped,
			"leader -1 of [1 2], epoch 1 since 1, withdrawn [2], recovering [1], directory_lost",
		},
	} {
		f := newTestFleet(t, 3, c.level, c.set)
		f.alter(errcode.OK, metadata.PartitionChange{Withdrawn: c.withdrawn})
		cmd := f.registration(1)
		c.fault(&cmd)
		f.run(errcode.OK, cmd)
		f.run(errcode.OK, cmd) // a retry
		f.expect(c.want)
	}
}

func TestDuplicateNodeIDIsRejectedWhileLive(t *testing.T) {
	f := newTestFleet(t, 1, "")
	cmd := f.registration(1)
	cmd.Directory, cmd.PeerAddr = "other", "other"
	f.run(errcode.DuplicateResource, cmd)
	f.update(nil, 1)
	f.run(errcode.OK, cmd)
}

func TestReportLostReplicasKeepsASource(t *testing.T) {
	f := newTestFleet(t, 3, "", brokerSet{1, 2, 3}, brokerSet{1, 2, 3})
	report := metadata.ReportLostReplicas{Broker: 1}
	report.Shards = append(report.Shards, f.topic().Shard(0))
	f.run(errcode.OK, report)
	f.run(errcode.OK, report)
	f.expect("leader 2 of [1 2 3], epoch 2 since 1, recovering [1]")
	newTestFleet(t, 1, "", brokerSet{1}).run(errcode.EligibleLeadersNotAvailable, report)
	report.Broker = 2
	f.run(errcode.EligibleLeadersNotAvailable, report)
}

func TestStoppingNodeKeepsShardsUntilItSurrenders(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1, 2})
	f.run(errcode.OK, metadata.StopNode{Broker: 1, Incarnation: 1})
	f.run(errcode.FencedEpoch, metadata.StopNode{Broker: 1, Surrender: true})
	f.update(nil)
	f.expect("leader 1 of [1 2], epoch 0 since 0")
	f.run(errcode.OK, metadata.StopNode{Broker: 1, Incarnation: 1, Surrender: true})
	f.expect("leader 2 of [1 2], epoch 1 since 1")
	f.update(nil) // a late heartbeat
	f.alter(errcode.EligibleLeadersNotAvailable, metadata.PartitionChange{Leader: 1, NewTerm: true})
}

func TestDirectoryThatMissedTheShutdownIsOutdated(t *testing.T) {
	for clean, want := range map[bool]string{true: "epoch 0 since 0", false: "epoch 1 since 0, recovering [2]"} {
		f := newTestFleet(t, 3, "", brokerSet{1, 2, 3})
		f.run(errcode.OK, metadata.StopNode{Broker: 2, Incarnation: 1, Surrender: true})
		cmd := f.registration(2)
		cmd.Clean = clean
		f.run(errcode.OK, cmd)
		f.expect("leader 1 of [1 2 3], " + want)
	}
}

func TestRetentionDefaultIsTheHighestOfAllBrokers(t *testing.T) {
	own := kafkaconfig.DefaultTopicConfig()
	own.RetentionMs = 1 // this node's setting is wrong
	s := newState(metadata.NewImage(own))
	s.applyNext(metadata.Bootstrap{ClusterID: "c", Tenant: "t", Namespace: "n"})
	s.applyNext(metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
	register := func(id ids.NodeID) metadata.Command { return metadata.RegisterNode{ID: id, KafkaHost: "h"} }
	set := func(id ids.NodeID, ms int64) metadata.Command {
		return metadata.SetNodeSettings{ID: id, Settings: metadata.NodeSettings{RetentionMs: ms, RetentionBytes: -1}}
	}
	s.applyNext(register("a"))
	s.applyNext(register("b"))
	s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{{
		ID: ids.TopicID{1}, Tenant: "t", Namespace: "n", Name: "s", Partitions: 1, ReplicationFactor: 1, Durable: true,
	}}})
	for _, step := range []struct {
		cmd  metadata.Command
		want int64
	}{
		{set("a", 5000), 5000},
		{set("b", 1), 5000},
		{register("a"), 5000},
		{set("b", -1), -1},
		{set("b", 2000), 5000},
		{set("a", 2000), 2000},
	} {
		if err := s.applyNext(step.cmd).Err; err != nil {
			t.Fatal(err)
		}
		restored, err := DecodeSnapshot(EncodeSnapshot(s.image), own)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range []*metadata.Image{s.image, restored} {
			if got := m.TopicByID(ids.TopicID{1}).Config.RetentionMs; got != step.want {
				t.Errorf("after %+v: retention.ms is %d, want %d", step.cmd, got, step.want)
			}
		}
	}
}

func TestNumberedNodeGetsItsNumberAsBrokerID(t *testing.T) {
	f := newTestFleet(t, 0, "")
	want := brokerSet{3, 1, 4, 5, 2, 6, 7}
	for i, id := range []ids.NodeID{"node-3", "node-1", "other", "node-4", "node-2", "node-0", "node-99999"} {
		f.run(errcode.OK, metadata.RegisterNode{ID: id})
		if n, _ := f.image.NodeByID(id); n.Broker != want[i] {
			t.Errorf("%s is broker %d, want %d", id, n.Broker, want[i])
		}
	}
}
