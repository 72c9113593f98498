package metadata

import (
	"maps"
	"slices"
	"sort"

	"github.com/felixlog/felix/internal/ids"
)

// Tier describes the records of a partition that are in the object store. It is immutable. See
// docs/design/tiered-storage.md.
type Tier struct {
	// Generation is the topic's TierGeneration.
	Generation uint64
	// Version increases with each UpdateTier, starting at 1.
	Version uint64

	// Start is the partition's log start offset, and End is the next offset to upload. The object store has the records
	// in between, and the replicas have those from End on. Start <= End, and neither decreases.
	Start, End ids.Offset
	// First is the offset at which the uploads began. No object below it was written for this Tier.
	First ids.Offset

	// Manifest is the name of the object that lists the others, within the partition's directory. It is empty if there
	// are none. After Start has risen, it may list objects below Start for a while.
	Manifest string
	// Objects, Bytes and MaxTimestamp summarize the manifest. MaxTimestamp is in Unix milliseconds, or -1.
	Objects, Bytes, MaxTimestamp int64

	// Epochs is the leader epoch history of the records from Start to End (KIP-101), in ascending order. Its last entry
	// is the epoch of the record before End, even if that record was deleted. It is empty if that epoch is unknown.
	Epochs []EpochStart
}

// EpochStart is the first offset of a leader epoch.
type EpochStart struct {
	Epoch  ids.LeaderEpoch
	Offset ids.Offset
}

// Tiered reports whether t has remote.storage.enable set.
func (t *Topic) Tiered() bool { return t.TierGeneration != 0 }

// Equal reports whether t and o, which may be nil, have the same content.
func (t *Tier) Equal(o *Tier) bool {
	if t == nil || o == nil || t == o {
		return t == o
	}
	return t.Generation == o.Generation && t.Version == o.Version && t.Start == o.Start && t.End == o.End &&
		t.First == o.First && t.Manifest == o.Manifest && t.Objects == o.Objects && t.Bytes == o.Bytes &&
		t.MaxTimestamp == o.MaxTimestamp && slices.Equal(t.Epochs, o.Epochs)
}

// EpochAt returns the leader epoch of the record at off, which must be below End, or NoEpoch if it is unknown.
func (t *Tier) EpochAt(off ids.Offset) ids.LeaderEpoch {
	i := sort.Search(len(t.Epochs), func(i int) bool { return t.Epochs[i].Offset > off })
	if i == 0 {
		return ids.NoEpoch
	}
	return t.Epochs[i-1].Epoch
}

// Tiering is the cluster-wide state of tiered storage. It is immutable.
type Tiering struct {
	// StoreID identifies the object store that holds the cluster's objects. It is empty until the first manifest, and
	// again once no topic is tiered and no deletion is pending.
	StoreID string
	// Nodes has the ID of the store that each broker last found. A broker that has no store, or found no ID in it, has
	// an empty string. A broker that has never reported has no entry.
	Nodes map[ids.BrokerID]string
	// Deletions lists the topics whose objects must be deleted, oldest first.
	Deletions []TierDeletion
	// LastGeneration is the highest TierGeneration that has been assigned.
	LastGeneration uint64
}

// Equal reports whether t and o have the same content.
func (t *Tiering) Equal(o *Tiering) bool {
	return t == o || t.StoreID == o.StoreID && t.LastGeneration == o.LastGeneration && maps.Equal(t.Nodes, o.Nodes) &&
		slices.Equal(t.Deletions, o.Deletions)
}

// TierDeletion records that a tiered topic was deleted, or that its tiering was switched off. It covers the topic's
// objects of this generation and of earlier ones.
type TierDeletion struct {
	Topic      ids.TopicID
	Generation uint64
}

// Tiering returns the cluster-wide state of tiered storage. It is never nil.
func (m *Image) Tiering() *Tiering {
	if m.tiering == nil {
		return &Tiering{}
	}
	return m.tiering
}

// SetTiering replaces the cluster-wide state of tiered storage.
func (b *Builder) SetTiering(t Tiering) { b.m.tiering, b.ownTierDeletions = &t, false }

// RecordTierDeletion schedules the deletion of the objects of t, if it is tiered. DeleteTopic calls it.
func (b *Builder) RecordTierDeletion(t *Topic) {
	if !t.Tiered() {
		return
	}
	next := *b.m.Tiering()
	if !b.ownTierDeletions {
		next.Deletions = slices.Clone(next.Deletions)
	}
	next.Deletions = append(next.Deletions, TierDeletion{Topic: t.ID, Generation: t.TierGeneration})
	b.m.tiering, b.ownTierDeletions = &next, true
}

// Limits of tiered storage.
const (
	// MaxTierNameLength limits a store ID and the name of a manifest, in bytes.
	MaxTierNameLength = 128
	// MaxTierDeletions is the number of pending deletions at which tiering can no longer be switched on.
	MaxTierDeletions = 10_000
)

// ConflictTierStore is the ConflictError code of an UpdateTier whose manifest is not in the cluster's object store.
const ConflictTierStore = "tier_store"

// ReportTierStore records which object store a broker uses. Proposing the recorded value writes no log entry.
type ReportTierStore struct {
	Broker  ids.BrokerID
	StoreID string // see Tiering.Nodes
}

// UpdateTier replaces a partition's Tier. It fails with NotLeader unless Leader has led the partition without
// interruption since Epoch, and with InvalidUpdateVersion unless Tier.Generation is the topic's and Tier.Version
// follows the current one. It fails with InvalidRequest if Tier is malformed, and with ConflictTierStore if it names a
// new manifest and StoreID is not the cluster's.
type UpdateTier struct {
	Shard  ids.ShardID
	Leader ids.BrokerID
	Epoch  ids.LeaderEpoch
	// StoreID is the store that holds Tier.Manifest. It is empty if the manifest does not change.
	StoreID string
	Tier    Tier
}

// FinishTierDeletion removes an entry from Tiering.Deletions, if it is there.
type FinishTierDeletion struct{ TierDeletion }

func (ReportTierStore) command()    {}
func (UpdateTier) command()         {}
func (FinishTierDeletion) command() {}
