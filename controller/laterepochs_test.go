package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// laterEpoch returns the command with which broker b reports the epoch of its log of partition 0.
func (f testFleet) laterEpoch(b ids.BrokerID, epoch ids.LeaderEpoch) metadata.ReportLaterEpochs {
	return metadata.ReportLaterEpochs{Broker: b, Logs: []metadata.LaterEpoch{{Shard: f.topic().Shard(0), Epoch: epoch}}}
}

func TestTermAfterALaterEpochConsidersTheReportedLog(t *testing.T) {
	for _, tc := range []struct {
		level     string
		replicas  brokerSet
		leaseFree bool
		from      ids.BrokerID
		want      string
	}{
		{"", brokerSet{1}, true, 1, "leader 1 of [1], epoch 108 since 108"},
		{"quorum", brokerSet{1, 2, 3}, false, 1, "leader 1 of [1 2 3], epoch 108 since 108"},
		{"quorum", brokerSet{1, 2, 3}, true, 2, "leader 2 of [1 2 3], epoch 108 since 108"},
		{"quorum", brokerSet{1, 2, 3}, false, 2, "leader 1 of [1 2 3], epoch 108 since 108, recovering [1 3]"},
		{"leader", brokerSet{1, 2, 3}, true, 1, "leader 1 of [1 2 3], epoch 108 since 108, withdrawn [2 3], recovering [2 3]"},
		{"leader", brokerSet{1, 2, 3}, true, 2, "leader 1 of [1 2 3], epoch 108 since 108, withdrawn [3], recovering [1 3]"},
	} {
		f := newTestFleet(t, 3, tc.level, tc.replicas)
		if !tc.leaseFree {
			b := metadata.NewBuilder(f.image)
			b.SetFeatures(f.image.Features() &^ metadata.LeaseFreeReads)
			f.image = b.Build(f.image.Version())
		}
		f.run(errcode.OK, f.laterEpoch(tc.from, 7))
		f.expect(tc.want)
	}
}

func TestLaterEpochIsSkippedOnlyOnceAndOnlyForAReplica(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.run(errcode.InvalidRequest, f.laterEpoch(2, 7))
	f.run(errcode.InvalidRequest, f.laterEpoch(1, maxReportedEpoch+1))
	f.run(errcode.OK, f.laterEpoch(1, 7))
	f.run(errcode.FencedEpoch, f.laterEpoch(1, 7))
	f.run(errcode.FencedEpoch, f.laterEpoch(1, 108))
	f.expect("leader 1 of [1], epoch 108 since 108")
}

func TestShardThatAwaitsADirectoryKeepsWaitingAfterALaterEpoch(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.startOn(1, "new", 0)
	f.run(errcode.OK, f.laterEpoch(1, 7))
	f.expect("leader -1 of [1], epoch 107 since 1, recovering [1], directory_lost")
}

func TestLeaderThatReadsOnItsLeaseStaysAfterALaterEpoch(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
	b, leader, cache := metadata.NewBuilder(f.image), f.node(1), *f.topic()
	leader.LeaseReads, cache.Internal = true, true
	b.PutNode(leader)
	b.ReplaceTopic(f.topic(), &cache)
	f.image = b.Build(f.image.Version())
	f.run(errcode.OK, f.laterEpoch(2, 7))
	f.expect("leader 1 of [1 2 3], epoch 108 since 108, recovering [1 3]")
}
