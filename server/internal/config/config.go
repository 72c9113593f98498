package config

import (
	"cmp"
	"path/filepath"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/server/internal/config/kafkaimage"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// Config is a node's validated configuration, as returned by Load. The settings table defines the name, default,
// range and meaning of each field.
type Config struct {
	NodeID               string
	Roles                []string
	DataDir              string
	SchemaRegistryListen string // "" disables the listener
	HTTPListen           string // "" disables the listener
	MetricsListen        string // address for metrics, probes and profiles; "" disables them

	ReadyFile     string
	AllowInsecure bool

	LogLevels string // "info" or "component=level,..."
	LogFormat string // "text" or "json"

	MemoryBudgetBytes    int64
	MaxBatchDecodedBytes int64
	QuorumTimeout        time.Duration
	ShutdownPredrain     time.Duration
	ShutdownDrain        time.Duration

	Kafka    KafkaConfig
	Groups   GroupsConfig
	Queues   QueuesConfig
	Native   NativeConfig
	TLS      TLSConfig
	Admin    AdminConfig
	API      APIConfig
	Console  ConsoleConfig
	Quotas   broker.PublishQuotas
	Storage  StorageConfig
	Cluster  ClusterConfig
	Postgres PostgresConfig

	TieredStorage TieredStorageConfig
	Inapplicable  InapplicableConfig

	NativeListen, APIListen string // "" disables the listener

	// Development enables development mode, in which the node issues its own tokens. Load sets it when no access or
	// cluster setting is configured, or when SharedDevDir is.
	Development  bool
	SharedDevDir string
	ImageDevDir  string // the result of LocalDevDir if OnKafkaVolume
	// Open is development mode on all interfaces, which the container image uses if it has no configuration.
	Open bool
	// InitialTopics and UnusedVolume are set only in open mode. UnusedVolume warns of a volume at Kafka's data path.
	InitialTopics  []kafkaimage.InitialTopic
	UnusedVolume   string
	NoCluster      string            // warns of Kafka's variables that imply further brokers, in open mode
	TopicOverrides map[string]string // defaults of topic configs from Kafka's variables, in open mode
	Container      kafkaimage.ContainerSecurity
}

// KafkaConfig configures the Kafka listener.
type KafkaConfig struct {
	Listen              string // "" disables the listener
	Advertise           string // "" means the bound listen address
	TLS                 bool
	AnonymousTenant     string
	AnonymousAdmin      bool
	AutoCreateTopics    bool
	DefaultPartitions   int
	MaxConnections      int // 0 is unlimited
	MaxConnectionsPerIP int // 0 is unlimited
	AuthTimeout         time.Duration
	MaxRequestBytes     int64
	PlainUsers          []Credential
	DefaultTenant       string
	ClientCAFile        string
	CertificateUser     string
	MaxSessionLifetime  time.Duration // 0 is unlimited

	NamedListen, NamedAdvertise, NamedSecurity syntax.PerListener // see Listeners
}

// Credential is a statically configured SASL PLAIN user. The user name is the tenant.
type Credential struct {
	Tenant   string
	Password string
}

// TLSConfig holds the server certificates and the TLS requirements for clients.
type TLSConfig struct {
	CertFile, KeyFile, ClientCAFile string
	RequireCert                     bool
	BindSubject                     bool   // require the client certificate to match the principal
	RequireALPN                     bool   // require native clients to offer the ALPN protocol felix/1
	ExportFile                      string // destination for a copy of the generated CA certificate
	APICertFile, APIKeyFile         string // if empty, the API uses plain HTTP
}

// StorageConfig configures the logs. Topic configs override the fields that have a Kafka equivalent.
type StorageConfig struct {
	SyncMode              string // none, periodic, on_commit
	SyncTransactions      bool
	SyncInterval          time.Duration
	SegmentBytes          int64
	RetentionBytes        int64         // -1 unlimited
	Retention             time.Duration // negative unlimited
	RetentionSet          bool          // Retention was given, even if with its default value
	RetentionInterval     time.Duration
	Preallocate           bool
	VerifyAllOnOpen       bool
	CompactionBytesPerSec int64 // 0 unlimited, or AutoCompactionRate
	ScrubBytesPerSec      int64 // 0 disabled
	ProducersPerShard     int
	ProducerExpiry        time.Duration
	HotTailBytes          int64
	MaxOpenFiles          int // 0 derives it from the process limit
}

// DevDir returns the directory of the development credentials and the generated CA.
func (c *Config) DevDir() string {
	if c.SharedDevDir != "" {
		return c.SharedDevDir
	}
	return c.LocalDevDir()
}

// LocalDevDir returns the directory of the generated files that differ between the nodes of a cluster.
func (c *Config) LocalDevDir() string { return cmp.Or(c.ImageDevDir, filepath.Join(c.DataDir, "dev")) }
