package server

import (
	"os"
	"testing"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/command"
	"github.com/felixlog/felix/server/internal/datadir"
)

func TestRepairSalvagesReplicaOnlyOnRequest(t *testing.T) {
	dir, segment := stoppedDataDir(t)
	n := startTestNode(t, dir)
	img := n.controller.Image()
	for _, cmd := range []metadata.Command{
		metadata.RegisterNode{ID: "other", PeerAddr: "other:1"},
		metadata.UpdateStream{Stream: metadata.TopicRef{ID: img.Topic("default", "default", "checked").ID}, ReplicationFactor: 2},
	} {
		_, err := n.seeder.Propose(t.Context(), cmd)
		noError(t, err)
	}
	noError(t, n.Close(t.Context()), os.Truncate(segment, 100),
		datadir.Claim(dir, n.config.NodeID, datadir.Membership{ClusterID: img.ClusterID(), Incarnation: 2}))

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
