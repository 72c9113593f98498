package kafkaconfig

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
)

// Limits on the overrides of one topic.
const (
	MaxOverrides      = 128
	MaxOverrideLength = 8 << 10 // bytes per value
)

// UnlimitedRecordBytes is the default and highest value of max.decompressed.message.bytes.
const UnlimitedRecordBytes = math.MaxInt32 - 8

// BuiltInRetentionMs is the default of retention.ms, which is seven days.
const BuiltInRetentionMs = 604_800_000

// RetentionJobsBytes is the topic config that limits the expired records which are kept for unfinished jobs.
const RetentionJobsBytes = "felix.retention.jobs.bytes"

// IDWindowMs is the topic config that sets how long the IDs of records are remembered.
const IDWindowMs = "felix.id.window.ms"

// TopicConfig holds a topic's parsed configs. It is immutable once it is part of an Image. Durations are in
// milliseconds. As in Kafka, some configs use -1 or math.MaxInt64 for unlimited.
type TopicConfig struct {
	CleanupCompact bool // cleanup.policy contains compact
	CleanupDelete  bool // cleanup.policy contains delete; if neither is set, records are kept forever

	CompressionType      string // compression.type: producer, uncompressed, gzip, snappy, lz4 or zstd
	CompressionGzipLevel int32  // compression.gzip.level
	CompressionLZ4Level  int32  // compression.lz4.level
	CompressionZstdLevel int32  // compression.zstd.level

	MaxDecompressedRecordBytes int32 // max.decompressed.message.bytes

	DeleteRetentionMs      int64   // delete.retention.ms
	MinCompactionLagMs     int64   // min.compaction.lag.ms
	MaxCompactionLagMs     int64   // max.compaction.lag.ms
	MinCleanableDirtyRatio float64 // min.cleanable.dirty.ratio
	FileDeleteDelayMs      int64   // file.delete.delay.ms
	SyncMessages           int64   // flush.messages
	SyncMs                 int64   // flush.ms
	IndexIntervalBytes     int32   // index.interval.bytes
	MaxMessageBytes        int32   // max.message.bytes: maximum stored batch size
	LogAppendTime          bool    // message.timestamp.type is LogAppendTime
	TimestampBeforeMaxMs   int64   // message.timestamp.before.max.ms
	TimestampAfterMaxMs    int64   // message.timestamp.after.max.ms
	MinInSyncReplicas      int32   // min.insync.replicas
	Preallocate            bool    // preallocate
	RetentionBytes         int64   // retention.bytes, per partition; -1 means unlimited
	RetentionMs            int64   // retention.ms; -1 means unlimited
	SegmentBytes           int64   // segment.bytes
	SegmentMs              int64   // segment.ms
	SegmentJitterMs        int64   // segment.jitter.ms
	SegmentIndexBytes      int32   // segment.index.bytes
	UncleanLeaderElection  bool    // unclean.leader.election.enable; ignored
	AcceptsDeadLetters     bool    // errors.deadletterqueue.group.enable

	LocalRetentionBytes   int64 // local.retention.bytes; see LocalRetention
	LocalRetentionMs      int64 // local.retention.ms; see LocalRetention
	RemoteStorage         bool  // remote.storage.enable
	RemoteCopyLagBytes    int64 // remote.copy.lag.bytes; ignored
	RemoteCopyLagMs       int64 // remote.copy.lag.ms; ignored
	RemoteCopyDisable     bool  // remote.log.copy.disable
	RemoteDeleteOnDisable bool  // remote.log.delete.on.disable

	LeaderThrottled   string // leader.replication.throttled.replicas; ignored
	FollowerThrottled string // follower.replication.throttled.replicas; ignored

	// LimitsNativeRecords reports that MaxMessageBytes was set explicitly, so it also applies to native publishes.
	LimitsNativeRecords bool

	// JobBytes is felix.retention.jobs.bytes. Its default depends on the topic; see metadata.Topic.KeptJobBytes.
	JobBytes int64
	// These report that someone has set RetentionMs or JobBytes, even if to its built-in value.
	RetentionMsSet, JobBytesSet bool

	IDWindowMs  int64       // felix.id.window.ms; 0 disables record IDs
	Consistency Consistency // felix.consistency; see Consistency.Resolve for the default

	Schemas [2]SchemaValidation // by schemaid.Part
}

// Codec returns the compression codec ID for stored batches (0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd). If keep is
// true, batches keep the producer's codec instead.
func (c *TopicConfig) Codec() (codec int8, keep bool) {
	switch c.CompressionType {
	case "uncompressed":
		return 0, false
	case "gzip":
		return 1, false
	case "snappy":
		return 2, false
	case "lz4":
		return 3, false
	case "zstd":
		return 4, false
	default:
		return 0, true
	}
}

// SyncRecords returns the number of unsynced records at which a write waits for a sync, or 0 if there is no limit.
func (c *TopicConfig) SyncRecords() int64 {
	switch {
	case c.SyncMs == 0:
		return 1
	case c.SyncMessages == math.MaxInt64:
		return 0
	default:
		return c.SyncMessages
	}
}

// CodecLevel returns the compression level for the configured codec, or 0 if the codec has no levels.
func (c *TopicConfig) CodecLevel() int {
	switch c.CompressionType {
	case "gzip":
		return int(c.CompressionGzipLevel)
	case "lz4":
		return int(c.CompressionLZ4Level)
	case "zstd":
		return int(c.CompressionZstdLevel)
	default:
		return 0
	}
}

// DefaultTopicConfig returns a new TopicConfig with the built-in defaults.
func DefaultTopicConfig() *TopicConfig {
	c := new(TopicConfig)
	for i := range topicConfigs {
		d := &topicConfigs[i]
		if _, err := d.set(c, d.Default); err != nil {
			panic(fmt.Sprintf("cluster: default of %s: %v", d.Name, err)) // a bug in topicConfigs
		}
	}
	return c
}

// ParseTopicConfig returns a copy of base with overrides applied. A nil base means DefaultTopicConfig(). An invalid
// override produces an errcode.InvalidConfig error that names the config. CanonicalOverrides checks constraints
// between configs.
func ParseTopicConfig(overrides map[string]string, base *TopicConfig) (*TopicConfig, error) {
	if base == nil {
		base = DefaultTopicConfig()
	}
	c := *base
	for _, name := range slices.Sorted(maps.Keys(overrides)) {
		if _, err := setConfig(&c, name, overrides[name]); err != nil {
			return nil, err
		}
		switch name {
		case "max.message.bytes":
			c.LimitsNativeRecords = true
		case "retention.ms":
			c.RetentionMsSet = true
		case RetentionJobsBytes:
			c.JobBytesSet = true
		}
	}
	return &c, nil
}

// CanonicalOverrides validates overrides and returns them in canonical form: spaces trimmed, no leading zeros and
// list order preserved. It checks constraints between configs against the built-in defaults, so that every node
// reaches the same result. It returns nil if overrides is empty.
func CanonicalOverrides(overrides map[string]string) (map[string]string, error) {
	if len(overrides) == 0 {
		return nil, nil
	}
	c := DefaultTopicConfig()
	out := make(map[string]string, len(overrides))
	for _, name := range slices.Sorted(maps.Keys(overrides)) {
		text, err := setConfig(c, name, overrides[name])
		if err != nil {
			return nil, err
		}
		out[name] = text
	}
	return out, c.validate()
}

func setConfig(c *TopicConfig, name, value string) (string, error) {
	d := TopicConfigByName(name)
	if d == nil {
		return "", errcode.Newf(errcode.InvalidConfig, "unknown topic config name: %s", name)
	}
	text, err := d.set(c, value)
	if err != nil {
		return "", errcode.Newf(errcode.InvalidConfig, "invalid value %q for configuration %s: %w", value, name, err)
	}
	return text, nil
}

// validate checks constraints between configs. Those of tiered storage depend on the defaults; see CheckTiering.
func (c *TopicConfig) validate() error {
	if c.MinCompactionLagMs > c.MaxCompactionLagMs {
		return errcode.Newf(errcode.InvalidConfig, "conflict: min.compaction.lag.ms (%d) > max.compaction.lag.ms (%d)",
			c.MinCompactionLagMs, c.MaxCompactionLagMs)
	}
	return nil
}

// ApplyConfigChange returns the value of overrides[ch.Name] after applying ch, and whether the override remains set.
// A list without an override starts from its built-in default. The caller must validate the result with
// CanonicalOverrides.
//
// It returns errcode.InvalidConfig for an unknown name or a list operation on a non-list config.
func ApplyConfigChange(overrides map[string]string, ch ConfigChange) (value string, set bool, err error) {
	d := TopicConfigByName(ch.Name)
	if d == nil {
		return "", false, errcode.Newf(errcode.InvalidConfig, "unknown topic config name: %s", ch.Name)
	}
	switch ch.Op {
	case ConfigSet:
		return ch.Value, true, nil
	case ConfigDelete:
		return "", false, nil
	case ConfigAppend, ConfigSubtract:
		if d.Type != TypeList {
			return "", false, errcode.Newf(errcode.InvalidConfig,
				"cannot append to or subtract from %s: it is not a list", ch.Name)
		}
		current, ok := overrides[ch.Name]
		if !ok {
			current = d.Default
		}
		return editList(current, ch.Op, ch.Value), true, nil
	default:
		return "", false, errcode.Newf(errcode.InvalidRequest, "unknown operation %d on configuration %s",
			ch.Op, ch.Name)
	}
}

// editList applies an append or subtract operation to a comma-separated list, without adding duplicates.
func editList(current string, op ConfigOp, value string) string {
	list := splitList(current)
	for _, e := range splitList(value) {
		i := slices.Index(list, e)
		switch {
		case op == ConfigAppend && i < 0:
			list = append(list, e)
		case op == ConfigSubtract && i >= 0:
			list = slices.Delete(list, i, i+1)
		}
	}
	return joinList(list)
}

// ConfigOp is an operation on a topic config. The values match IncrementalAlterConfigs.
type ConfigOp uint8

// Config operations.
const (
	ConfigSet      ConfigOp = 0
	ConfigDelete   ConfigOp = 1 // reset to the default
	ConfigAppend   ConfigOp = 2 // add the elements of Value to a list
	ConfigSubtract ConfigOp = 3 // remove the elements of Value from a list
)

// ConfigChange is a change to one topic config.
type ConfigChange struct {
	Name  string
	Op    ConfigOp
	Value string // unused by ConfigDelete
}
