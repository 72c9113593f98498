package metadata

// MetadataVersion selects the commands, rules and stored fields that a cluster may use, like Kafka's metadata.version
// (KIP-778). It is raised only when every node supports the new version, and is never lowered.
type MetadataVersion uint32

// Metadata versions. See controller/FORMAT.md before adding one.
const (
	MetadataNone MetadataVersion = 0 // an empty image
	MetadataV1   MetadataVersion = 1 // topics, streams, caches, tenants and their rules
	MetadataV2   MetadataVersion = 2 // users, identity providers, quotas, listeners, drains and fleet features
	MetadataV3   MetadataVersion = 3 // the dense_offsets feature, replica repair, node settings, cache version bases, owners
	MetadataV4   MetadataVersion = 4 // all Kafka ACLs; stream permissions imply no Kafka groups or transactional IDs

	MetadataLatest = MetadataV4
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
	// Policies replace the access that Version withdraws. They are stored atomically with the change of version.
	Policies []Policy
}

func (FinalizeMetadataVersion) command() {}

// Versioned is implemented by commands that are rejected until a metadata version is finalized.
type Versioned interface {
	RequiredVersion() MetadataVersion
}
