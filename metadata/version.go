package metadata

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// MetadataVersion selects the commands, rules and stored fields that a cluster may use, like Kafka's metadata.version
// (KIP-778). It is raised only when every node supports the new version, and is never lowered.
type MetadataVersion uint32

// Metadata versions. See controller/FORMAT.md before adding one.
const (
	MetadataNone MetadataVersion = 0 // an empty image
	MetadataV1   MetadataVersion = 1 // Felix 0.1.0
	MetadataV2   MetadataVersion = 2 // Felix 0.2.0 and 0.3.0
	MetadataV3   MetadataVersion = 3 // Felix 0.4.0
	MetadataV4   MetadataVersion = 4 // Felix 0.5.0

	// MetadataOldest is the lowest version at which a node serves. A cluster migrates an earlier one when it starts.
	MetadataOldest = MetadataV3
	MetadataLatest = MetadataV4
	// MetadataReleased is the version of the last release. A later one may still change incompatibly.
	MetadataReleased = MetadataV3
)

// conflictNotFinalized is the ConflictError code of Require.
const conflictNotFinalized = "not_finalized"

// FeatureName returns the name under which the API and felixctl present v as a feature.
func (v MetadataVersion) FeatureName() string { return fmt.Sprint("metadata_v", uint32(v)) }

// FinalizeCommand returns the command with which an operator finalizes v.
func (v MetadataVersion) FinalizeCommand() string {
	return "felixctl features finalize " + v.FeatureName()
}

// Require returns nil if a cluster at version v may use a feature that was added in version since. Otherwise it returns
// a ConflictError that names the feature and the command that enables it. Call it once, where the feature is switched
// on. A fix that keeps its earlier behaviour instead of failing compares the versions.
func (v MetadataVersion) Require(since MetadataVersion, feature string) error {
	if v >= since {
		return nil
	}
	return Conflictf(conflictNotFinalized, "%s requires metadata version %d: upgrade every node, and then run %s",
		feature, since, since.FinalizeCommand())
}

// RequireConfigs calls Require for each topic config, or broker config that is the default of one.
func (v MetadataVersion) RequireConfigs(configs map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		d := kafkaconfig.TopicConfigByName(name)
		if d == nil {
			d, _ = kafkaconfig.TopicConfigBySynonym(name)
		}
		if d == nil {
			continue
		}
		if err := v.Require(MetadataVersion(d.Since), name); err != nil {
			return err
		}
	}
	return nil
}

// IsNotFinalized reports whether err is an error of Require.
func IsNotFinalized(err error) bool {
	conflict, ok := errors.AsType[*ConflictError](err)
	return ok && conflict.Code == conflictNotFinalized
}

// MetadataVersion returns the cluster's finalized metadata version.
func (m *Image) MetadataVersion() MetadataVersion { return m.metadataVersion }

// SetMetadataVersion sets the finalized metadata version.
func (b *Builder) SetMetadataVersion(v MetadataVersion) { b.m.metadataVersion = v }

// Supports reports whether the node can run at version v. A node that has registered no limit is checked when it
// registers again.
func (n Node) Supports(v MetadataVersion) bool {
	return n.MaxMetadataVersion == MetadataNone || v <= n.MaxMetadataVersion
}

// FinalizeMetadataVersion raises the metadata version. It fails unless every registered node supports Version.
type FinalizeMetadataVersion struct {
	Version MetadataVersion
}

func (FinalizeMetadataVersion) command() {}
