package metadata

import (
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// Node is a registered broker.
type Node struct {
	ID        ids.NodeID
	Broker    ids.BrokerID // assigned permanently at first registration
	KafkaHost string       // advertised to Kafka clients; never a wildcard address
	KafkaPort int32
	// KafkaListeners lists all Kafka listeners, of which KafkaHost is the first. It is empty if none is named.
	KafkaListeners Listeners

	PeerAddr    string // host:port for other nodes; empty on a standalone node
	NativeAddr  string // host:port advertised to native clients; empty if the listener is disabled
	Rack        string // the node's zone; optional
	Incarnation uint64 // number of times the node has registered
	Live        bool   // false once the node's lease has certainly expired
	// Unreachable reports that other nodes cannot reach the node, or that it is shutting down. The node may still hold
	// its lease, but it receives no new leadership.
	Unreachable bool
	Stopping    bool // the node is shutting down or, if it is not live, has shut down
	Removed     bool // see RemoveNode; registering again clears it
	// LiveChanged is the image version at which the controller last changed Live. The node gets no lease until it has
	// applied that version, because an older image may show it as the leader of shards that have failed over.
	LiveChanged uint64

	// These fields are set by operators and outlast a restart.
	Draining bool // the node's shards move to other brokers, and it receives no new ones
	// SendRate and ReceiveRate limit the copying to learners in bytes per second, unless they are 0 (KIP-73).
	SendRate, ReceiveRate int64

	DiskLevel DiskLevel // see SetDiskLevels; outlasts a restart

	Expiry     time.Duration // see RegisterNode
	LeaseReads bool          // see Node.ReadsOnLease
	Directory  string        // see RegisterNode
	Process    uint64        // see RegisterNode

	MaxMetadataVersion MetadataVersion // the newest version that the node supports

	Settings NodeSettings // outlasts a restart; see SetNodeSettings
}

// Tenant is an isolated set of namespaces, access rules and signing keys.
type Tenant struct {
	Name        string
	DisplayName string
	// Incarnation distinguishes this tenant from deleted tenants with the same name. It is the value of
	// Image.LastTenantDeletion when the tenant was created.
	Incarnation uint64
	// Bootstrapped reports whether InitializeTenant has been applied.
	Bootstrapped bool
	// Keys holds the tenant's signing keys. The current key, if any, is first.
	Keys []SigningKey
	// KeyPairSeed derives the secret keys of the users' key pairs. It is nil until the first is requested, and on a node
	// that is not a controller.
	KeyPairSeed Seed
	// AdminCreated reports whether CreateUser has been applied with FirstAdmin.
	AdminCreated bool
	// Issuers holds the identity providers that the tenant trusts.
	Issuers []Issuer
	Quota   Quota
}

// Namespace is a group of streams inside a tenant.
type Namespace struct {
	Tenant      string
	Name        string
	DisplayName string
	Quota       Quota

	Owner string `rpc:"-"` // see Builder.ActAs
}

// Consistency determines when a write is committed. It is stored as the topic config felix.consistency.
type Consistency = kafkaconfig.Consistency

// Consistency levels.
const (
	ConsistencyDefault  = kafkaconfig.ConsistencyDefault
	ConsistencyLeader   = kafkaconfig.ConsistencyLeader
	ConsistencyQuorum   = kafkaconfig.ConsistencyQuorum
	ConsistencyReported = kafkaconfig.ConsistencyReported
)

// Topic is the immutable metadata of a Kafka topic or native stream.
type Topic struct {
	ID        ids.TopicID
	Tenant    string
	Namespace string
	Name      string // without the namespace

	Durable     bool        // false for an ephemeral, in-memory stream
	Internal    bool        // a system topic, hidden from clients
	Consistency Consistency // resolved, never ConsistencyDefault
	Reported    bool        // see Features.RequireReports

	// KafkaSemantics means that partitions can be added, that the default consistency follows the replication factor,
	// and that a commit at level Leader waits for the in-sync followers. Streams of the REST API lack it by default.
	KafkaSemantics bool

	Kind     StreamKind // informational
	Delivery Delivery   // informational
	Routing  Routing    // maps the keys of native publishes to shards

	Overrides map[string]string        // explicitly set configs in canonical form, or nil
	Config    *kafkaconfig.TopicConfig `rpc:"-"` // Overrides applied to the defaults; may be shared

	// ReplicationFactor is the intended number of replicas. A partition that is being moved may have more.
	ReplicationFactor int
	Partitions        []Partition
	// Growths lists the latest additions of partitions, the oldest first. It is kept from metadata version 4 on.
	Growths []Growth `rpc:"-"`

	Mirror *MirroredTopic `rpc:"-"` // nil unless a mirror has created the topic

	// TierGeneration is 0 unless remote.storage.enable is true. It is higher each time that tiering is switched on.
	TierGeneration uint64 `rpc:"-"`
	// HasCommits means that a native commit was written, so the topic can neither be tiered nor grow. Metadata version 1
	// did not record that.
	HasCommits bool `rpc:"-"`
	// At most one of these is set; see storesState. BeganWithCommit means that the topic was empty at its first commit, or
	// had a retention that someone chose. A topic that had commits at metadata version 2 has neither, and so has a copy.
	BeganWithCommit bool `rpc:"-"`
	BeganWithEvents bool `rpc:"-"`
	// DelayedUntilMs is a Unix time that is after the delivery times of the delayed jobs that clients have written since
	// metadata version 4. It is raised shortly after their write; see RecordDelay.
	DelayedUntilMs int64 `rpc:"-"`

	Owner string `rpc:"-"` // see Builder.ActAs
}

// FullName returns the name that identifies t within its tenant; see ids.StreamName.
func (t *Topic) FullName() string { return ids.StreamName(t.Namespace, t.Name) }

// Shard returns the shard ID of a partition of t.
func (t *Topic) Shard(partition int32) ids.ShardID {
	return ids.ShardID{Topic: t.ID, Partition: partition}
}

func (t *Topic) compareKey(o *Topic) int {
	return compareNames(t.Tenant, o.Tenant, t.Namespace, o.Namespace, t.Name, o.Name)
}
