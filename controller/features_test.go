package controller

import (
	"testing"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

func TestNewFeatureStaysOffUntilItIsFinalized(t *testing.T) {
	s := newState(cluster.NewImage(nil))
	for _, step := range []struct {
		cmd   cluster.Command
		want  errcode.Kind
		dense bool
	}{
		{cluster.FinalizeMetadataVersion{Version: cluster.MetadataV2}, errcode.OK, false},
		{cluster.FinalizeFeature{Feature: cluster.DenseOffsets}, errcode.PolicyViolation, false},
		{cluster.FinalizeMetadataVersion{Version: cluster.MetadataV3}, errcode.OK, false},
		{cluster.FinalizeFeature{Feature: cluster.DenseOffsets}, errcode.OK, true},
	} {
		if err := s.applyNext(step.cmd).Err; errcode.Of(err) != step.want {
			t.Fatalf("%#v: got %v, want %v", step.cmd, err, step.want)
		}
		stored, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
		if err != nil {
			t.Fatal(err)
		}
		if f := stored.Features(); !f.Has(cluster.OriginalFeatures) || f.Has(cluster.DenseOffsets) != step.dense {
			t.Errorf("after %#v the features are %v", step.cmd, f)
		}
	}
}
