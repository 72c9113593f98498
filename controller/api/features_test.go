package api

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/cluster"
)

func TestMetadataVersionRequiresStoppedNodesButNotRemovedOnes(t *testing.T) {
	b := cluster.NewBuilder(cluster.NewImage(nil))
	b.PutNode(cluster.Node{ID: "upgraded", Broker: 1, Live: true, MaxMetadataVersion: cluster.MetadataV2})
	b.PutNode(cluster.Node{ID: "stopped", Broker: 2, MaxMetadataVersion: cluster.MetadataV1})
	b.PutNode(cluster.Node{ID: "removed", Broker: 3, Removed: true, MaxMetadataVersion: cluster.MetadataV1})
	_, lacking, err := finalizeCommand(b.Build(1), "metadata_v2")
	if err != nil || !slices.Equal(lacking, []string{"stopped"}) {
		t.Errorf("got %q, %v", lacking, err)
	}
}
