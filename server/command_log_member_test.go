package server

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/command"
	"github.com/felixlog/felix/server/internal/datadir"
)

// stoppedReplica is like stoppedDataDir, for a cluster member whose shard has a second replica.
func stoppedReplica(t *testing.T) (dir, segment string) {
	t.Helper()
	dir, segment = stoppedDataDir(t)
	n := startTestNode(t, dir)
	img := n.controller.Image()
	other, err := n.seeder.Propose(t.Context(), metadata.RegisterNode{ID: "other", PeerAddr: "other:1"})
	noError(t, err)
	topic := img.Topic("default", "default", "checked")
	for i, p := range topic.Partitions {
		_, err := n.seeder.Propose(t.Context(), metadata.ReassignPartitions{Changes: []metadata.Reassignment{
			{Topic: topic.ID, Partition: int32(i), Replicas: []ids.BrokerID{p.Leader, other.Node.Broker}},
		}})
		noError(t, err)
	}
	noError(t, n.Close(t.Context()),
		datadir.Claim(dir, n.config.NodeID, datadir.Membership{ClusterID: img.ClusterID(), Incarnation: 2}))
	return dir, segment
}

func TestRepairNeitherFillsNorEmptiesAMissingReplica(t *testing.T) {
	dir, segment := stoppedReplica(t)
	noError(t, os.RemoveAll(filepath.Dir(segment)))
	if status, out, stderr := runCommand(t, "log", "repair", dir, "--yes", "--last-copy"); status != command.ExitCorrupt {
		t.Fatalf("status %d\n%s%s", status, out, stderr)
	}
	if _, err := os.Stat(segment); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the repair wrote a segment: %v", err)
	}
	if status, out, stderr := runCommand(t, "log", "verify", dir); status != command.ExitCorrupt {
		t.Errorf("the loss is hidden from verify: status %d\n%s%s", status, out, stderr)
	}
}

func TestRepairSalvagesReplicaOnlyOnRequest(t *testing.T) {
	dir, segment := stoppedReplica(t)
	noError(t, os.Truncate(segment, 100))
	if status, out, stderr := runCommand(t, "log", "repair", dir, "--yes"); status != command.ExitCorrupt {
		t.Errorf("without --last-copy: status %d\n%s%s", status, out, stderr)
	}
	if status, out, stderr := runCommand(t, "log", "repair", dir, "--yes", "--last-copy"); status != 0 {
		t.Errorf("with --last-copy: status %d\n%s%s", status, out, stderr)
	}
	if m, err := datadir.ReadMembership(dir); err != nil || m.Incarnation != 0 {
		t.Errorf("the next registration would not report the loss: %+v, %v", m, err)
	}
}

func TestLastCopyLeavesOtherLogsAlone(t *testing.T) {
	dir, segment := stoppedReplica(t)
	noError(t, os.Truncate(segment, 100))
	named := filepath.Dir(segment)
	topic := filepath.Dir(named)
	other := filepath.Join(topic, "1")
	id, err := ids.ParseTopicID(filepath.Base(topic))
	noError(t, err, os.CopyFS(other, os.DirFS(named)))
	j, err := journal.Open(vfs.OS{}, filepath.Join(dir, "journal"), journal.Options{})
	noError(t, err)
	noError(t, j.RewindMark(ids.ShardID{Topic: id, Partition: 1}, journal.Mark{End: 50}), j.Close())
	before := readTree(t, other)
	repair := func(flag string, want int) {
		t.Helper()
		if status, out, stderr := runCommand(t, "log", "repair", dir, "--yes", flag); status != want {
			t.Errorf("%s: status %d, want %d\n%s%s", flag, status, want, out, stderr)
		}
	}
	repair("--last-copy", command.ExitCorrupt)
	repair("--last-copy="+filepath.Base(topic)+"/2@0", command.ExitCorrupt)
	repair("--last-copy="+filepath.Base(topic)+"/0@0", 0)
	if !maps.Equal(before, readTree(t, other)) {
		t.Error("the repair changed another partition")
	}
}
