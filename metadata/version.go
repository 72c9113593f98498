package metadata

// MetadataVersion selects the commands, rules and stored fields that a cluster may use, like Kafka's metadata.version
// (KIP-778). It is raised only when every node supports the new version, and is never lowered.
type MetadataVersion uint32

// Metadata versions. See controller/FORMAT.md before adding one.
const (
	MetadataNone MetadataVersion = 0 // an empty image
	MetadataV1   MetadataVersion = 1

	MetadataLatest = MetadataV1
)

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
