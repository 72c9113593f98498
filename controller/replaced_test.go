package controller

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// startOn registers broker b with a data directory that last ran in the given incarnation.
func (f testFleet) startOn(b ids.BrokerID, directory string, incarnation uint64) {
	f.t.Helper()
	cmd := f.registration(b)
	cmd.Directory, cmd.PreviousIncarnation = directory, incarnation
	f.run(errcode.OK, cmd)
}

// expectAwaited checks whose directories partition 0 is offline for.
func (f testFleet) expectAwaited(want ...ids.BrokerID) {
	f.t.Helper()
	p := &f.topic().Partitions[0]
	if got := p.AwaitedBrokers(); len(want) > 0 && !slices.Equal(got, want) || f.topic().AwaitsDirectory(p) != (len(want) > 0) {
		f.t.Errorf("the shard awaits %v, want %v: %+v", got, want, p.Transient)
	}
}

func TestOnlyCopyWaitsForItsDirectory(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.startOn(1, "n1", 1)
	for _, directory := range []string{"new", "new", "newer", "n1"} { // the last is an outdated copy
		f.startOn(1, directory, 1)
		f.update(nil)
		f.expect("leader -1 of [1], epoch 2 since 2, recovering [1], directory_lost")
		f.expectAwaited(1)
	}
	f.startOn(1, "n1", 2)
	f.expect("leader 1 of [1], epoch 3 since 3")
}

func TestShardWithoutACompleteLeaderAwaitsEveryDirectory(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
	for _, b := range (brokerSet{1, 3, 2}) { // broker 2 takes over, but does not finish its fence
		f.startOn(b, "new", 0)
	}
	f.expectAwaited(1, 3, 2)
	f.startOn(2, "n2", 1)
	f.expectAwaited(1, 3)
	f.startOn(3, "n3", 1)
	f.expectAwaited()
}

func TestVersion1AwaitsOnlyTheDirectoriesThatLeaveAnOfflineShard(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
	b := metadata.NewBuilder(f.image)
	b.SetMetadataVersion(metadata.MetadataV1)
	f.image = b.Build(f.image.Version())
	for _, b := range (brokerSet{1, 3, 2}) {
		f.startOn(b, "new", 0)
	}
	f.expectAwaited(3, 2)
	if _, res := Execute(f.image, metadata.ReportMissingLogs{Broker: 1}); !metadata.IsNotFinalized(res.Err) {
		t.Errorf("a report of missing logs returned %v", res.Err)
	}
}

func TestMissingLogOfTheOnlyCompleteReplicaAwaitsItsNextStart(t *testing.T) {
	f := newTestFleet(t, 2, "leader", brokerSet{1, 2})
	f.alter(errcode.OK, metadata.PartitionChange{Withdrawn: brokerSet{2}})
	report := metadata.ReportMissingLogs{Broker: 1, Logs: []metadata.MissingLog{{Shard: f.topic().Shard(0)}}}
	f.run(errcode.OK, report)
	f.expectAwaited(1)
	f.startOn(1, "n1", 1)
	f.run(errcode.FencedEpoch, report) // a delayed duplicate
	f.expectAwaited()
}

func TestOnlyCompleteReplicaKeepsTheLeadership(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
	f.startOn(2, "new", 0)
	f.alter(errcode.OK, metadata.PartitionChange{Recovering: brokerSet{2}, LeaderComplete: true})
	f.startOn(3, "new", 0)
	f.expectAwaited()
	f.alter(errcode.EligibleLeadersNotAvailable,
		metadata.PartitionChange{Leader: 2, NewTerm: true, Recovering: brokerSet{2, 3}})
	f.update(nil, 1)
	f.startOn(1, "n1", 1)
	f.expect("leader 1 of [1 2 3], epoch 3 since 3, recovering [2 3]")
}

func TestRestoredShardNeedsOneRestoredReplica(t *testing.T) {
	for _, order := range []brokerSet{{1, 2, 3}, {3, 2, 1}, {1, 3, 2}} {
		f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
		b := metadata.NewBuilder(f.image)
		for _, n := range f.image.Nodes() {
			n.PeerAddr, n.Live = metadata.RestoredPeerAddr, false
			b.PutNode(n)
		}
		f.image = b.Build(f.image.Version())
		f.startOn(order[0], "empty", 0)
		f.startOn(order[1], "empty", 0)
		f.expectAwaited()
		restored := f.registration(order[2])
		f.startOn(order[2], "empty", 0)
		f.expectAwaited(order[2])
		restored.Process++
		f.run(errcode.OK, restored)
		f.expectAwaited()
	}
}

func TestShardAwaitsADirectoryIfAnotherReplicaLostItsJournal(t *testing.T) {
	for _, order := range []brokerSet{{1, 2}, {2, 1}} {
		f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
		for _, b := range order {
			cmd := f.registration(b)
			cmd.PreviousIncarnation, cmd.JournalLost = 0, b == 1
			if b == 2 {
				cmd.Directory = "new"
			}
			f.expectAwaited()
			f.run(errcode.OK, cmd)
		}
		f.expectAwaited(2)
	}
}
