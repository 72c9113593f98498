package metadata

import (
	"fmt"
	"slices"
	"strings"
)

// Features is a set of fleet features, which select how Quorum shards are protected. An operator finalizes a feature
// for the whole cluster, and cannot undo that. See docs/design/quorum-modes.md.
type Features uint32

// The values are stored in the metadata.
const (
	GenerationStart Features = 1 << iota // a new leader appends a control batch
	MajorityAck                          // streams commit without a report or the lease
	LeaseFreeReads                       // reads continue without the lease
	FencedCaches                         // caches commit without a report or the lease
	DenseOffsets                         // a new leader stores a marker, which uses no offset, instead of the batch

	AllFeatures = GenerationStart | MajorityAck | LeaseFreeReads | FencedCaches | DenseOffsets
)

var featureNames = []string{"generation_start", "majority_ack", "lease_free_reads", "fenced_caches", "dense_offsets"}

// ParseFeature returns the feature with the given name.
func ParseFeature(name string) (Features, error) {
	i := slices.Index(featureNames, name)
	if i < 0 {
		return 0, fmt.Errorf("unknown feature %.64q: use %v", name, AllFeatures)
	}
	return 1 << i, nil
}

// Names returns the names of the features, each after its prerequisites.
func (f Features) Names() []string {
	names := []string{}
	for i, name := range featureNames {
		if f.Has(1 << i) {
			names = append(names, name)
		}
	}
	return names
}

// String returns the names, separated by commas.
func (f Features) String() string { return strings.Join(f.Names(), ", ") }

// Has reports whether f contains all of other.
func (f Features) Has(other Features) bool { return f&other == other }

// MissingPrerequisites returns the features that members of f depend on and that f lacks.
func (f Features) MissingPrerequisites() Features {
	switch {
	case f.Has(DenseOffsets): // shards that report their commits cannot use markers
		return (GenerationStart | MajorityAck | FencedCaches) &^ f
	case f&(LeaseFreeReads|FencedCaches) != 0:
		return (GenerationStart | MajorityAck) &^ f
	case f.Has(MajorityAck):
		return GenerationStart &^ f
	}
	return 0
}

// RequireReports reports whether Quorum commits of t must wait for a report to the controller.
func (f Features) RequireReports(t *Topic) bool {
	return !f.Has(MajorityAck) || t.StoresCache() && !f.Has(FencedCaches)
}

// StoresCache reports whether t is the internal topic of a cache.
func (t *Topic) StoresCache() bool {
	return t.Internal && !hasFixedID(t)
}

// Features returns the finalized features.
func (m *Image) Features() Features { return m.features }

// SetFeatures sets the finalized features.
func (b *Builder) SetFeatures(f Features) { b.m.features = f }

// FinalizeFeature adds a feature whose prerequisites are finalized.
type FinalizeFeature struct{ Feature Features }

func (FinalizeFeature) command() {}
