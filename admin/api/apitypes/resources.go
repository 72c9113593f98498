package apitypes

import "encoding/json"

// Stream describes a stream.
type Stream struct {
	TenantID          string     `json:"tenant_id"`
	Namespace         string     `json:"namespace"`
	Stream            string     `json:"stream"`
	TopicID           string     `json:"topic_id,omitempty" jsonschema_description:"It differs if the stream is deleted and created again."`
	Kind              string     `json:"kind" jsonschema:"enum=Stream,enum=Queue"`
	Shards            int        `json:"shards"`
	ReplicationFactor int        `json:"replication_factor"`
	Retention         *Retention `json:"retention,omitempty" jsonschema_description:"Omitted if an ACL denies DescribeConfigs."`
	Consistency       string     `json:"consistency,omitempty" jsonschema:"enum=Leader,enum=Quorum" jsonschema_description:"Omitted if an ACL denies DescribeConfigs."`
	Delivery          string     `json:"delivery" jsonschema:"enum=AtLeastOnce,enum=AtMostOnce"`
	Durable           bool       `json:"durable"`
	Routing           string     `json:"routing,omitempty" jsonschema:"enum=modulo,enum=jump_hash" jsonschema_description:"How the server routes keys. Omitted for modulo."`
	Partitioner       string     `json:"partitioner" jsonschema:"enum=modulo,enum=jump_hash,enum=murmur2" jsonschema_description:"How the Go client and felixctl map keys to shards."`

	ShardsAtFormerLevel int `json:"shards_at_former_level,omitempty" jsonschema_description:"Shards that still use the other consistency level."`

	Mirror string `json:"mirror,omitempty" jsonschema_description:"The mirror that keeps the stream read-only."`

	Tiered      bool  `json:"tiered,omitempty" jsonschema_description:"Whether remote.storage.enable is set."`
	RemoteBytes int64 `json:"remote_bytes,omitempty" jsonschema_description:"Size of the records in the object store, of all shards."`

	SchemaValidation *SchemaValidation `json:"schema_validation,omitempty" jsonschema_description:"Omitted if records need no schema ID, and if an ACL denies DescribeConfigs."`

	EffectiveRetention *EffectiveRetention `json:"effective_retention,omitempty" jsonschema_description:"The limits in effect, including defaults and topic configs. Omitted for an in-memory stream, and if an ACL denies DescribeConfigs."`
}

// Unlimited is the value of an EffectiveRetention limit that deletes nothing.
const Unlimited = -1

// EffectiveRetention holds the limits that apply to a stream.
type EffectiveRetention struct {
	MaxAgeSeconds int64 `json:"max_age_seconds" jsonschema_description:"-1 means unlimited."`
	MaxSizeBytes  int64 `json:"max_size_bytes" jsonschema_description:"For each shard. -1 means unlimited."`
}

// RetentionPatch changes the retention limits that it names.
type RetentionPatch struct {
	MaxAgeSeconds LimitPatch `json:"max_age_seconds,omitzero" jsonschema_description:"Positive. Null restores the default."`
	MaxSizeBytes  LimitPatch `json:"max_size_bytes,omitzero" jsonschema_description:"Positive. Null restores the default."`
}

// LimitPatch is the Patch of a limit.
type LimitPatch = Patch[int64]

// Patch distinguishes an absent value, which is left unchanged, from null.
type Patch[T any] struct {
	Present bool
	Value   *T // nil restores the default
}

// IsZero reports whether the value is absent.
func (p Patch[T]) IsZero() bool { return !p.Present }

// MarshalJSON implements json.Marshaler.
func (p Patch[T]) MarshalJSON() ([]byte, error) { return json.Marshal(p.Value) }

// UnmarshalJSON implements json.Unmarshaler.
func (p *Patch[T]) UnmarshalJSON(b []byte) error {
	p.Present = true
	return json.Unmarshal(b, &p.Value)
}

// JSONSchemaAlias makes the OpenAPI document describe the patch as its value.
func (Patch[T]) JSONSchemaAlias() any { return *new(T) }

// Retention holds a stream's retention limits. A nil limit means the broker's default.
type Retention struct {
	MaxAgeSeconds *int64 `json:"max_age_seconds,omitempty" jsonschema:"minimum=1" jsonschema_description:"Maximum age of a record. Defaults to the broker's limit."`
	MaxSizeBytes  *int64 `json:"max_size_bytes,omitempty" jsonschema:"minimum=1" jsonschema_description:"Maximum size of each shard. Defaults to the broker's limit."`
}

// ConsistencyAuto selects Quorum with three or more replicas, and otherwise Leader. It is valid only for creation.
const ConsistencyAuto = "Auto"

// StreamRequest is a request to create a stream.
type StreamRequest struct {
	Stream            string     `json:"stream" jsonschema_description:"Characters from A-Z a-z 0-9 . _ -, at most 249 including the namespace. Must not be '.' or '..'."`
	Kind              *string    `json:"kind,omitempty" jsonschema:"enum=Stream,enum=Queue" jsonschema_description:"Informational. Defaults to Stream."`
	Shards            *int64     `json:"shards,omitempty" jsonschema:"minimum=1,maximum=1024" jsonschema_description:"Immutable. Defaults to 1."`
	ReplicationFactor *int64     `json:"replication_factor,omitempty" jsonschema:"minimum=1,maximum=7" jsonschema_description:"Includes the leader. Defaults to default_replication_factor if durable, and must otherwise be 1."`
	Retention         *Retention `json:"retention,omitempty"`
	Consistency       *string    `json:"consistency,omitempty" jsonschema:"enum=Leader,enum=Quorum,enum=Auto" jsonschema_description:"Defaults to Leader. Auto selects Quorum with three or more replicas, and otherwise Leader. Quorum requires durable."`
	Delivery          *string    `json:"delivery,omitempty" jsonschema:"enum=AtLeastOnce,enum=AtMostOnce" jsonschema_description:"Informational. Defaults to AtLeastOnce."`
	Durable           bool       `json:"durable,omitempty" jsonschema_description:"Stores records on disk instead of only in memory. Immutable. Defaults to false."`
	Region            *string    `json:"region,omitempty" jsonschema:"minLength=1" jsonschema_description:"Has no effect. Only local is accepted."`
	Routing           *string    `json:"routing,omitempty" jsonschema:"enum=modulo,enum=jump_hash,enum=murmur2" jsonschema_description:"The partitioner, which maps keys to shards. Immutable. Defaults to modulo. Java's Kafka producer uses murmur2."`
}

// TopicRequest is a request to create a durable stream with the defaults and semantics of a Kafka topic.
type TopicRequest struct {
	Stream            string            `json:"stream" jsonschema_description:"The name within the namespace."`
	Shards            *int64            `json:"shards,omitempty" jsonschema:"minimum=1,maximum=100000" jsonschema_description:"Defaults to kafka.default_partitions."`
	ReplicationFactor *int64            `json:"replication_factor,omitempty" jsonschema:"minimum=1,maximum=7" jsonschema_description:"Defaults to default_replication_factor."`
	Configs           map[string]string `json:"configs,omitempty" jsonschema_description:"Kafka topic configs."`
	Routing           *string           `json:"routing,omitempty" jsonschema:"enum=modulo,enum=jump_hash,enum=murmur2" jsonschema_description:"Defaults to murmur2. Any other creates a native stream, which has a fixed number of at most 1024 shards."`
}

// TopicConfigsPatch is a request to change a stream's Kafka topic configs atomically.
type TopicConfigsPatch struct {
	Set   map[string]string `json:"set,omitempty"`
	Reset []string          `json:"reset,omitempty" jsonschema_description:"The configs that return to their defaults."`
}

// PartitionsRequest is a request to add partitions to a topic.
type PartitionsRequest struct {
	Count int64 `json:"count" jsonschema:"minimum=1,maximum=100000" jsonschema_description:"The new total, which must exceed the current one."`
}

// TopicConfigs holds a stream's Kafka topic configs.
type TopicConfigs struct {
	Effective map[string]string `json:"effective" jsonschema_description:"Every config, including defaults. Empty after a change, if an ACL denies DescribeConfigs."`
	Overrides map[string]string `json:"overrides,omitempty" jsonschema_description:"The configs that are set on the stream."`
}

// StreamPatch is a request to update a stream. Nil fields are left unchanged.
type StreamPatch struct {
	ReplicationFactor *int64 `json:"replication_factor,omitempty" jsonschema:"minimum=1,maximum=7" jsonschema_description:"Can only be raised. The new replicas are copied in the background."`

	Retention   *RetentionPatch `json:"retention,omitempty" jsonschema_description:"An absent limit is left unchanged."`
	Consistency *string         `json:"consistency,omitempty" jsonschema:"enum=Leader,enum=Quorum"`
	Delivery    *string         `json:"delivery,omitempty" jsonschema:"enum=AtLeastOnce,enum=AtMostOnce"`
	Durable     *bool           `json:"durable,omitempty" jsonschema_description:"If present, must equal the current value."`
}

// Cache describes a cache.
type Cache struct {
	TenantID          string `json:"tenant_id"`
	Namespace         string `json:"namespace"`
	Cache             string `json:"cache"`
	DisplayName       string `json:"display_name"`
	Shards            int    `json:"shards"`
	ReplicationFactor int    `json:"replication_factor"`
	Consistency       string `json:"consistency" jsonschema:"enum=Leader,enum=Quorum" jsonschema_description:"Applies to puts, deletes and counter updates."`
	Routing           string `json:"routing,omitempty" jsonschema:"enum=modulo,enum=hash_tag" jsonschema_description:"Omitted for modulo."`
	Durable           bool   `json:"durable"`
}

// The routings of a cache.
const (
	RoutingModulo  = "modulo"
	RoutingHashTag = "hash_tag"
)

// RoutingName returns the cache's routing, even if the response omitted it.
func (c Cache) RoutingName() string {
	if c.Routing == "" {
		return RoutingModulo
	}
	return c.Routing
}

// CacheRequest is a request to create a cache.
type CacheRequest struct {
	Cache             string  `json:"cache" jsonschema_description:"1 to 128 characters from A-Z a-z 0-9 . _ -, starting with a letter or digit."`
	DisplayName       string  `json:"display_name,omitempty" jsonschema:"maxLength=256"`
	Shards            *int64  `json:"shards,omitempty" jsonschema:"minimum=1,maximum=1024" jsonschema_description:"Immutable. Defaults to 1."`
	ReplicationFactor *int64  `json:"replication_factor,omitempty" jsonschema:"minimum=1,maximum=7" jsonschema_description:"Includes the leader. Defaults to default_replication_factor if durable, and must otherwise be 1."`
	Consistency       *string `json:"consistency,omitempty" jsonschema:"enum=Leader,enum=Quorum,enum=Auto" jsonschema_description:"Defaults to Leader. Auto selects Quorum with three or more replicas, and otherwise Leader. Quorum requires durable."`
	Durable           *bool   `json:"durable,omitempty" jsonschema_description:"False keeps the cache in memory only. Immutable. Defaults to true."`
	Routing           *string `json:"routing,omitempty" jsonschema:"enum=modulo,enum=hash_tag" jsonschema_description:"With hash_tag, keys with the same {tag} share a shard. Immutable. Defaults to modulo."`
}

// CachePatch is a request to update a cache. Nil fields are left unchanged.
type CachePatch struct {
	ReplicationFactor *int64 `json:"replication_factor,omitempty" jsonschema:"minimum=1,maximum=7" jsonschema_description:"Can only be raised. The new replicas are copied in the background."`

	Consistency *string `json:"consistency,omitempty" jsonschema:"enum=Leader,enum=Quorum"`
	DisplayName *string `json:"display_name,omitempty" jsonschema:"maxLength=256"`
}

// ResourcesRequest is a request to create several streams and caches atomically.
type ResourcesRequest struct {
	Streams []StreamRequest `json:"streams,omitempty" jsonschema_description:"A request holds 1 to 256 streams and caches in total."`
	Caches  []CacheRequest  `json:"caches,omitempty"`
}

// Resources is the response to a ResourcesRequest.
type Resources struct {
	Items []Resource `json:"items" jsonschema_description:"The streams followed by the caches, in request order."`
}

// Resource is the result for one item of a ResourcesRequest. Exactly one of Stream and Cache is set.
type Resource struct {
	Result string  `json:"result" jsonschema:"enum=created,enum=unchanged"`
	Stream *Stream `json:"stream,omitempty"`
	Cache  *Cache  `json:"cache,omitempty"`
}
