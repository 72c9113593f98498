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
	Done     bool          `json:"done" jsonschema_description:"If false, repeat the request. The other fields are then empty."`
	Objects  int64         `json:"objects"`
	Bytes    int64         `json:"size_bytes"`
	Unlisted int64         `json:"unlisted_objects" jsonschema_description:"Objects that the manifest lacks, such as an upload in progress. The leader deletes the others within seven days."`
	Damage   []string      `json:"damage,omitempty" jsonschema_description:"One message for each missing or corrupt object, and for each range of offsets without an object."`
	Lost     []OffsetRange `json:"lost,omitempty" jsonschema_description:"The damaged offsets that are no longer on disk."`
}

// OffsetRange is a range of offsets in a shard.
type OffsetRange struct {
	Start int64 `json:"start_offset"`
	End   int64 `json:"end_offset" jsonschema_description:"The offset after the last one."`
}

// TierLossRequest gives up the records of a lost range.
type TierLossRequest struct {
	Shard int         `json:"shard,omitempty"`
	Lost  OffsetRange `json:"lost" jsonschema_description:"One of the ranges that a check has returned."`
	ID    string      `json:"id,omitempty" jsonschema_description:"A name of up to 64 bytes that is unique to this operation."`
}

// TierTakeover describes which history of the cluster owns the object store.
type TierTakeover struct {
	State           TierOwnership `json:"state" jsonschema:"enum=owner,enum=copy,enum=outdated_store"`
	Claim           string        `json:"claim" jsonschema_description:"Identifies the claim in the store. Pass it to take over."`
	OwnClaimAt      int64         `json:"own_claim_at_ms" jsonschema_description:"When this cluster's history last claimed the store, in Unix milliseconds, or 0."`
	OtherClaimAt    int64         `json:"store_claim_at_ms" jsonschema_description:"When the claim in the store was made, in Unix milliseconds, or 0."`
	RemainingMillis int64         `json:"remaining_ms" jsonschema_description:"How much longer a takeover waits for a sign of a running owner."`
}

// TierOwnership is the relation between a cluster and its object store.
type TierOwnership string

// The values of TierOwnership.
const (
	TierOwner           TierOwnership = "owner"
	TierOwnedByOther    TierOwnership = "copy"           // another history of the cluster owns the store
	TierStoreIsOutdated TierOwnership = "outdated_store" // the store lacks the cluster's latest changes
)

// TierTakeoverRequest makes the cluster the owner of the object store.
type TierTakeoverRequest struct {
	Claim string `json:"claim" jsonschema_description:"The claim that GET has returned."`
}

// TierProblem is one kind of problem of tiered storage, summed over all nodes.
type TierProblem struct {
	Kind         TierProblemKind `json:"kind" jsonschema:"enum=copy,enum=outdated_store,enum=split_store,enum=newer_format,enum=stuck_claim,enum=damage,enum=wrong_store,enum=unreachable,enum=upload,enum=purge,enum=operation"`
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
	TierCopy          TierProblemKind = "copy"           // another history of the cluster owns the store
	TierOutdatedStore TierProblemKind = "outdated_store" // the store lacks the cluster's latest changes
	TierSplitStore    TierProblemKind = "split_store"    // the nodes have different URLs for the store
	TierNewerFormat   TierProblemKind = "newer_format"   // an intact object needs a newer release
	TierStuckClaim    TierProblemKind = "stuck_claim"    // the claim is corrupt, or cannot be replaced
	TierDamage        TierProblemKind = "damage"         // an object is missing or corrupt
	TierWrongStore    TierProblemKind = "wrong_store"    // a node has no store, or has not found the cluster's
	TierUnreachable   TierProblemKind = "unreachable"    // a node can no longer reach the store
	TierUpload        TierProblemKind = "upload"         // uploads fail or lag
	TierPurge         TierProblemKind = "purge"          // the objects of a deleted topic cannot be deleted
	TierOperation     TierProblemKind = "operation"      // any other operation on a shard fails
)

// TierDamageRemedy is the advice for a missing or corrupt object.
const TierDamageRemedy = "the leader replaces an object whose records are still on disk; put any other back, for " +
	"example from an earlier version in the bucket, and run felixctl topic verify --read-all; otherwise its records are " +
	"lost, and felixctl topic accept-loss lets readers and backups continue after them"
