package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func TestNewFeatureStaysOffUntilItIsFinalized(t *testing.T) {
	const initial = metadata.AllFeatures &^ metadata.DenseOffsets
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.SetFeatures(initial)
	s := newState(b.Build(0))
	for _, step := range []struct {
		cmd   metadata.Command
		want  errcode.Kind
		dense bool
	}{
		{metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest}, errcode.OK, false},
		{metadata.FinalizeFeature{Feature: metadata.DenseOffsets}, errcode.OK, true},
	} {
		if err := s.applyNext(step.cmd).Err; errcode.Of(err) != step.want {
			t.Fatalf("%#v: got %v, want %v", step.cmd, err, step.want)
		}
		stored, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
		if err != nil {
			t.Fatal(err)
		}
		if f := stored.Features(); !f.Has(initial) || f.Has(metadata.DenseOffsets) != step.dense {
			t.Errorf("after %#v the features are %v", step.cmd, f)
		}
	}
}
