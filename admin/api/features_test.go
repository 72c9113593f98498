package api

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/metadata"
)

func TestMetadataVersionRequiresStoppedNodesButNotRemovedOnes(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutNode(metadata.Node{ID: "upgraded", Broker: 1, Live: true, MaxMetadataVersion: metadata.MetadataV2})
	b.PutNode(metadata.Node{ID: "stopped", Broker: 2, MaxMetadataVersion: metadata.MetadataV1})
	b.PutNode(metadata.Node{ID: "removed", Broker: 3, Removed: true, MaxMetadataVersion: metadata.MetadataV1})
	_, lacking, err := finalizeCommand(b.Build(1), "metadata_v2")
	if err != nil || !slices.Equal(lacking, []string{"stopped"}) {
		t.Errorf("got %q, %v", lacking, err)
	}
}
