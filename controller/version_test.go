package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func TestMetadataVersionRisesOnlyToASupportedOne(t *testing.T) {
	s := newState(metadata.NewImage(nil))
	for _, step := range []struct {
		cmd  metadata.Command
		want errcode.Kind
	}{
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest + 1}, errcode.InvalidRequest},
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest}, errcode.OK},
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataNone}, errcode.InvalidRequest},
	} {
		if err := s.applyNext(step.cmd).Err; errcode.Of(err) != step.want {
			t.Errorf("%#v: got %v, want %v", step.cmd, err, step.want)
		}
	}
	b := metadata.NewBuilder(s.image)
	b.SetMetadataVersion(metadata.MetadataLatest + 1)
	if applyRegisterNode(b, metadata.RegisterNode{ID: "old", MaxMetadataVersion: metadata.MetadataLatest}).Err == nil {
		t.Error("a node registered without supporting the finalized version")
	}
}
