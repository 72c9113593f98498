package api

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/metadata"
)

func TestMetadataVersionRequiresStoppedNodesButNotRemovedOnes(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutNode(metadata.Node{ID: "upgraded", Broker: 1, Live: true, MaxMetadataVersion: 2})
	b.PutNode(metadata.Node{ID: "stopped", Broker: 2, MaxMetadataVersion: metadata.MetadataV1})
	b.PutNode(metadata.Node{ID: "removed", Broker: 3, Removed: true, MaxMetadataVersion: metadata.MetadataV1})
	lacking := nodesLacking(b.Build(1), 2)
	if !slices.Equal(lacking, []string{"stopped"}) {
		t.Errorf("got %q", lacking)
	}
}
