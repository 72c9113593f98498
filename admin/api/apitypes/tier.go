package apitypes

// StreamTier lists what each shard of a stream has in the object store.
type StreamTier struct {
	Items []ShardTier `json:"items" jsonschema_description:"One item for each shard, in order. Empty unless the stream is tiered."`
}

// ShardTier describes the records of a shard that are in the object store.
type ShardTier struct {
	Shard   int   `json:"shard"`
	Start   int64 `json:"start_offset" jsonschema_description:"The first offset in the store, or -1 if it has no records."`
	End     int64 `json:"end_offset" jsonschema_description:"The next offset to upload, or -1 if the store has no records."`
	Objects int64 `json:"objects"`
	Bytes   int64 `json:"size_bytes"`
}

// TierCheck is the result of comparing a shard's manifest with the object store.
type TierCheck struct {
	Done     bool     `json:"done" jsonschema_description:"If false, repeat the request. The other fields are then empty."`
	Objects  int64    `json:"objects"`
	Bytes    int64    `json:"size_bytes"`
	Unlisted int64    `json:"unlisted_objects" jsonschema_description:"Objects that the manifest lacks, such as an upload in progress. The leader deletes the others."`
	Damage   []string `json:"damage,omitempty" jsonschema_description:"One message for each missing or corrupt object, and for each range of offsets without an object."`
}

// TierProblem is one kind of problem of tiered storage, summed over all nodes.
type TierProblem struct {
	Kind         TierProblemKind `json:"kind" jsonschema:"enum=damage,enum=wrong_store,enum=unreachable,enum=upload,enum=purge,enum=operation"`
	Nodes        []string        `json:"nodes"`
	Shards       int64           `json:"shards" jsonschema_description:"Number of affected shards."`
	WaitingBytes int64           `json:"waiting_bytes" jsonschema_description:"Size of their records that are due for upload."`
	Problem      string          `json:"problem" jsonschema_description:"A description, with the totals and an example."`
	Remedy       string          `json:"remedy"`
}

// TierProblemKind groups the problems of tiered storage that have the same remedy.
type TierProblemKind string

// The kinds of TierProblem.
const (
	TierDamage      TierProblemKind = "damage"      // an object is missing or corrupt
	TierWrongStore  TierProblemKind = "wrong_store" // a node has no store, or has not found the cluster's
	TierUnreachable TierProblemKind = "unreachable" // a node can no longer reach the store
	TierUpload      TierProblemKind = "upload"      // uploads fail or lag
	TierPurge       TierProblemKind = "purge"       // the objects of a deleted topic cannot be deleted
	TierOperation   TierProblemKind = "operation"   // any other operation on a shard fails
)

// TierDamageRemedy is the advice for a missing or corrupt object.
const TierDamageRemedy = "the leader replaces an object whose records are still on disk; put any other back, for " +
	"example from an earlier version in the bucket; otherwise its records are lost, so move the consumers past " +
	"them, or delete the records up to there with felixctl topic trim"
