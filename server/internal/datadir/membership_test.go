package datadir

import (
	"testing"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
)

func TestInterruptedRegistrationDoesNotLookLikeAnOutdatedCopy(t *testing.T) {
	c := &config.Config{DataDir: t.TempDir(), NodeID: "a"}
	if err := Claim(c.DataDir, c.NodeID, Membership{ClusterID: "c", DirectoryID: "d", Incarnation: 5}); err != nil {
		t.Fatal(err)
	}
	register := func(last metadata.Node) (r metadata.RegisterNode) {
		stored, err := ReadMembership(c.DataDir)
		if err != nil {
			t.Fatal(err)
		}
		(&Member{Config: c, Membership: stored}).Describe(&r, last, false)
		return r
	}
	first := register(metadata.Node{Incarnation: 5})
	if got := register(metadata.Node{Incarnation: 6, Process: first.Process}).PreviousIncarnation; got != 6 {
		t.Errorf("after its own registration, the directory reports incarnation %d, want 6", got)
	}
	if got := register(metadata.Node{Incarnation: 7, Process: 2}).PreviousIncarnation; got != 6 {
		t.Errorf("after the registration of another copy, the directory reports incarnation %d, want 6", got)
	}
}
