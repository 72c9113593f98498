package controller

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// finalizeFeature enables a feature. Shards that no longer need reports keep sending them until their leader adopts the
// new rule, as in any change of the consistency level.
func finalizeFeature(b *metadata.Builder, feature metadata.Features) error {
	features := b.Current().Features() | feature
	if !metadata.AllFeatures.Has(feature) {
		return errcode.Newf(errcode.InvalidRequest, "unknown feature %#x", uint32(feature))
	}
	if missing := features.MissingPrerequisites(); missing != 0 {
		return metadata.Conflictf("missing_prerequisite", "%v depends on other features: finalize %v first", feature, missing)
	}
	b.SetFeatures(features)
	for _, old := range b.Current().SortedTopics() {
		if old.Reported && !features.RequireReports(old) {
			t := new(*old)
			t.Reported = false
			deferCommitRule(t, old.CommitRule())
			b.ReplaceTopic(old, t)
		}
	}
	return nil
}
