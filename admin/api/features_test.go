package api

import (
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/metadata"
)

func TestMetadataVersionRequiresStoppedNodesButNotRemovedOnes(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutNode(metadata.Node{ID: "upgraded", Broker: 1, Live: true, MaxMetadataVersion: metadata.MetadataV4})
	b.PutNode(metadata.Node{ID: "stopped", Broker: 2, MaxMetadataVersion: metadata.MetadataV3})
	b.PutNode(metadata.Node{ID: "removed", Broker: 3, Removed: true, MaxMetadataVersion: metadata.MetadataV3})
	lacking := nodesLacking(b.Build(1), metadata.MetadataV4)
	if !slices.Equal(lacking, []string{"stopped"}) {
		t.Errorf("got %q", lacking)
	}
}

func TestUpgradeNoticeNamesTheNextStep(t *testing.T) {
	upgraded := health.NodeReport{Node: "a", Responding: true, Version: "0.5.0"}
	for _, c := range []struct {
		finalized metadata.MetadataVersion
		other     health.NodeReport
		want      string
	}{
		{3, health.NodeReport{Node: "b", Responding: true, Version: "0.4.0"}, "different versions: 0.4.0 (b), 0.5.0 (a)"},
		{3, health.NodeReport{Node: "b"}, "once these nodes run this version: b"},
		{3, health.NodeReport{Node: "b", Responding: true, Version: "0.5.0"}, "run felixctl features finalize metadata_v4"},
		{metadata.MetadataLatest, health.NodeReport{Node: "b"}, ""},
	} {
		b := metadata.NewBuilder(metadata.NewImage(nil))
		b.SetMetadataVersion(c.finalized)
		got := upgradeNotice(b.Build(1), []health.NodeReport{upgraded, c.other})
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
