package raftstore

import (
	"testing"

	"github.com/felixlog/felix/metadata"
)

func TestEveryControllerMustSupportAMetadataVersion(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.start(brokerOnly)
		check := func() error { return g.nodes[brokerOnly].CheckMembers(t.Context(), metadata.MetadataLatest) }
		g.check(check())
		if g.nodes["n1"].CheckMembers(t.Context(), metadata.MetadataLatest+1) == nil {
			t.Error("a future version was accepted")
		}
		g.kill("n3")
		if check() == nil {
			t.Error("a stopped controller was accepted")
		}
		g.start("n3")
		g.check(g.nodes["n3"].CheckMembers(t.Context(), metadata.MetadataLatest))
	})
}
