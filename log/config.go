package log

import (
	"fmt"
	"time"
)

// SyncMode determines when appended records are synced to disk.
type SyncMode uint8

// Sync modes. See docs/design/storage.md.
const (
	// SyncNone leaves write-back to the operating system. Rolled segments are still synced in the background.
	SyncNone SyncMode = iota
	// SyncPeriodic syncs dirty logs at a fixed interval.
	SyncPeriodic
	// SyncOnCommit syncs appends before they are acknowledged, using group commit.
	SyncOnCommit
)

var syncModeNames = [...]string{SyncNone: "none", SyncPeriodic: "periodic", SyncOnCommit: "on_commit"}

// String returns the name of the mode, as in the configuration.
func (m SyncMode) String() string {
	if int(m) < len(syncModeNames) {
		return syncModeNames[m]
	}
	return "unknown"
}

// ParseSyncMode returns the mode with the given name.
func ParseSyncMode(s string) (SyncMode, error) {
	for m, name := range syncModeNames {
		if s == name {
			return SyncMode(m), nil
		}
	}
	return 0, fmt.Errorf("sync mode %q: want none, periodic or on_commit", s)
}

// Config holds the per-topic settings of a log. Use Log.SetConfig to change them while the log is open.
type Config struct {
	// SegmentBytes is the size at which a segment is full, headers included (segment.bytes). Default 256 MiB, at most 2
	// GiB.
	SegmentBytes int64
	// SegmentAge limits both a segment's timestamp range and how long it stays active (segment.ms). Default 7 days.
	SegmentAge time.Duration
	// RetentionBytes is the log size to retain, or -1 for no limit (retention.bytes). Only entire segments are
	// deleted, so the log can be larger.
	RetentionBytes int64
	// RetentionAge is how long a segment is kept after its latest timestamp. Negative means forever (retention.ms).
	RetentionAge time.Duration
	// Delete applies RetentionBytes and RetentionAge; Compact keeps the last record of each key (cleanup.policy).
	Delete, Compact bool
	// DeleteRetention is how long tombstones stay readable after they were compacted (delete.retention.ms).
	DeleteRetention time.Duration
	// PurgeDelay keeps tombstones and markers beyond the expiry time that compaction has stored with them.
	PurgeDelay time.Duration
	// MinCompactionLag is the age below which a record is not compacted (min.compaction.lag.ms).
	MinCompactionLag time.Duration
	// MaxCompactionLag is the age above which a record must be compacted; 0 is never (max.compaction.lag.ms).
	MaxCompactionLag time.Duration
	// MaxDeletionLag is the time within which compaction must remove the values that a tombstone deletes; 0 is no limit.
	// Unlike MaxCompactionLag, it causes no pass in a log without tombstones.
	MaxDeletionLag time.Duration
	// MinCleanableRatio is the uncompacted fraction of the log that triggers compaction (min.cleanable.dirty.ratio).
	MinCleanableRatio float64
	// IDWindow is how long the ID of a record is remembered; with 0, none is (felix.id.window.ms).
	IDWindow time.Duration
	// IndexIntervalBytes is the distance between index entries (index.interval.bytes). Default 4096.
	IndexIntervalBytes int
	// Preallocate reserves disk blocks ahead of the writes (preallocate).
	Preallocate bool
	// SyncAge is the longest time from an append to the start of its sync, in any sync mode; 0 is no limit (flush.ms).
	SyncAge time.Duration
	// SyncOnOpen makes Open sync the records that it recovered, as it does in SyncOnCommit mode.
	SyncOnOpen bool
	// ReserveUse selects the replicated batches that may use the disk reserve.
	ReserveUse ReserveUse
}

// Defaults of Config.
const (
	DefaultSegmentBytes       = 256 << 20
	defaultSegmentAge         = 7 * 24 * time.Hour
	DefaultIndexIntervalBytes = 4096
	// maxSegmentBytes keeps positions in 32 bits.
	maxSegmentBytes = 1<<31 - 1
)

func (c Config) withDefaults() Config {
	if c.SegmentBytes <= 0 {
		c.SegmentBytes = DefaultSegmentBytes
	}
	c.SegmentBytes = min(c.SegmentBytes, maxSegmentBytes)
	if c.SegmentAge <= 0 {
		c.SegmentAge = defaultSegmentAge
	}
	if c.IndexIntervalBytes <= 0 {
		c.IndexIntervalBytes = DefaultIndexIntervalBytes
	}
	if c.RetentionBytes <= 0 {
		c.RetentionBytes = -1
	}
	return c
}
