package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

func TestMetadataVersionGatesCommands(t *testing.T) {
	s := newState(cluster.NewImage(nil))
	for _, step := range []struct {
		cmd  cluster.Command
		want errcode.Kind
	}{
		{cluster.SetTopicDefaults{}, errcode.PolicyViolation},
		{cluster.FinalizeMetadataVersion{Version: cluster.MetadataLatest + 1}, errcode.InvalidRequest},
		{cluster.FinalizeMetadataVersion{Version: cluster.MetadataV1}, errcode.OK},
		{cluster.FinalizeMetadataVersion{Version: cluster.MetadataLegacy}, errcode.InvalidRequest},
		{cluster.SetTopicDefaults{}, errcode.OK},
	} {
		if err := s.applyNext(step.cmd).Err; errcode.Of(err) != step.want {
			t.Errorf("%#v: got %v, want %v", step.cmd, err, step.want)
		}
	}
	b := cluster.NewBuilder(s.image)
	b.SetMetadataVersion(cluster.MetadataLatest + 1)
	if applyRegisterNode(b, cluster.RegisterNode{ID: "old", MaxMetadataVersion: cluster.MetadataLatest}).Err == nil {
		t.Error("a node registered without supporting the finalized version")
	}
}
