package kafkaconfig

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/schemaid"
)

const (
	maxInt32     = math.MaxInt32
	maxInt64Text = "9223372036854775807"
	hourMs       = 60 * 60 * 1000
	minuteMs     = 60 * 1000
)

// topicConfigs defines every topic config that Apache Kafka 4.4 reports, Confluent's configs for schemas and the
// felix.* extensions, sorted by name. The defaults match Kafka's, except that segments are 256 MiB.
var topicConfigs = []ConfigDef{
	cleanupPolicyDef(),
	gzipLevelDef(),
	intDef("compression.lz4.level", "9", 1, 17, func(c *TopicConfig) *int32 { return &c.CompressionLZ4Level },
		"LZ4 level for batches that the broker compresses itself, when compression.type is lz4.",
		Synonym{Name: "compression.lz4.level"}),
	enumDef("compression.type", "producer", []string{"uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"},
		func(c *TopicConfig, set *string) string {
			if set != nil {
				c.CompressionType = *set
			}
			return c.CompressionType
		},
		"Compression codec of stored batches. The value producer keeps the producer's codec; other values recompress "+
			"batches as needed.",
		Synonym{Name: "compression.type"}),
	intDef("compression.zstd.level", "3", -131072, 22, func(c *TopicConfig) *int32 { return &c.CompressionZstdLevel },
		"Zstandard level for batches that the broker compresses itself, when compression.type is zstd.",
		Synonym{Name: "compression.zstd.level"}),
	schemaValidationDef(KeySchemaValidation, schemaid.Key),
	subjectStrategyDef(KeySubjectStrategy, schemaid.Key),
	schemaValidationDef(ValueSchemaValidation, schemaid.Value),
	subjectStrategyDef(ValueSubjectStrategy, schemaid.Value),
	longDef("delete.retention.ms", "86400000", 0, func(c *TopicConfig) *int64 { return &c.DeleteRetentionMs },
		"How long a compacted topic retains a tombstone after compaction, so that consumers can observe the deletion.",
		Synonym{Name: "log.cleaner.delete.retention.ms"}),
	boolDef("errors.deadletterqueue.group.enable", func(c *TopicConfig) *bool { return &c.AcceptsDeadLetters },
		"Whether share groups and queues may use this topic as their dead-letter topic."),
	consistencyDef(),
	longDef(IDWindowMs, "3600000", 0, func(c *TopicConfig) *int64 { return &c.IDWindowMs },
		"How long a partition remembers the ID of a record, so that a repeated write is stored once; 0 disables IDs.",
		Synonym{Name: IDWindowMs}),
	longDef(RetentionJobsBytes, "1073741824", -1, func(c *TopicConfig) *int64 { return &c.JobBytes },
		"How many bytes of expired records a partition keeps from its oldest unfinished job on; -1 means no limit. "+
			"The default becomes 0 once a retention time is set for the topic, the cluster or the nodes.",
		Synonym{Name: RetentionJobsBytes}),
	longDef("file.delete.delay.ms", "60000", 0, func(c *TopicConfig) *int64 { return &c.FileDeleteDelayMs },
		"How long a deleted segment's file may remain on disk. Ignored.", Synonym{Name: "log.segment.delete.delay.ms"}),
	longDef("flush.messages", maxInt64Text, 1, func(c *TopicConfig) *int64 { return &c.SyncMessages },
		"Number of unsynced records at which a write waits for a sync, in addition to the server's sync mode.",
		Synonym{Name: "log.flush.interval.messages"}),
	longDef("flush.ms", maxInt64Text, 0, func(c *TopicConfig) *int64 { return &c.SyncMs },
		"Time after which a partition is synced to disk, in addition to the server's sync mode.",
		Synonym{Name: "log.flush.interval.ms"}, Synonym{Name: "log.flush.scheduler.interval.ms"}),
	throttleDef("follower.replication.throttled.replicas", func(c *TopicConfig) *string { return &c.FollowerThrottled },
		"Replicas whose incoming replication is throttled, as partition:broker pairs, or * for all. Ignored."),
	intDef("index.interval.bytes", "4096", 0, maxInt32, func(c *TopicConfig) *int32 { return &c.IndexIntervalBytes },
		"Bytes of records between two entries of a segment's index.", Synonym{Name: "log.index.interval.bytes"}),
	throttleDef("leader.replication.throttled.replicas", func(c *TopicConfig) *string { return &c.LeaderThrottled },
		"Replicas whose outgoing replication is throttled, as partition:broker pairs, or * for all. Ignored."),
	longDef("local.retention.bytes", "-2", -2, func(c *TopicConfig) *int64 { return &c.LocalRetentionBytes },
		"Size of a tiered partition on disk above which uploaded segments are deleted locally; "+
			"-2 means retention.bytes, and -1 means no limit.",
		Synonym{Name: "log.local.retention.bytes"}),
	longDef("local.retention.ms", "-2", -2, func(c *TopicConfig) *int64 { return &c.LocalRetentionMs },
		"How long a tiered topic keeps uploaded records on disk; -2 means retention.ms, and -1 means no limit.",
		Synonym{Name: "log.local.retention.ms"}),
	longDef("max.compaction.lag.ms", maxInt64Text, 1, func(c *TopicConfig) *int64 { return &c.MaxCompactionLagMs },
		"Maximum time before a record in a compacted topic becomes eligible for compaction.",
		Synonym{Name: "log.cleaner.max.compaction.lag.ms"}),
	intDef("max.decompressed.message.bytes", strconv.Itoa(UnlimitedRecordBytes), 1, UnlimitedRecordBytes,
		func(c *TopicConfig) *int32 { return &c.MaxDecompressedRecordBytes },
		"Maximum size of one record of a compressed batch, after decompression.",
		Synonym{Name: "max.decompressed.message.bytes"}),
	intDef("max.message.bytes", "1048588", 0, maxInt32, func(c *TopicConfig) *int32 { return &c.MaxMessageBytes },
		"Maximum size of a record batch, after compression.", Synonym{Name: "message.max.bytes"}),
	longDef("message.timestamp.after.max.ms", "3600000",
		0, func(c *TopicConfig) *int64 { return &c.TimestampAfterMaxMs },
		"How far a record's timestamp may be in the future. Ignored with LogAppendTime.",
		Synonym{Name: "log.message.timestamp.after.max.ms"}),
	longDef("message.timestamp.before.max.ms",
		maxInt64Text, 0, func(c *TopicConfig) *int64 { return &c.TimestampBeforeMaxMs },
		"How far a record's timestamp may be in the past. Ignored with LogAppendTime.",
		Synonym{Name: "log.message.timestamp.before.max.ms"}),
	enumDef("message.timestamp.type", "CreateTime", []string{"CreateTime", "LogAppendTime"},
		func(c *TopicConfig, set *string) string {
			if set != nil {
				c.LogAppendTime = *set == "LogAppendTime"
			}
			if c.LogAppendTime {
				return "LogAppendTime"
			}
			return "CreateTime"
		},
		"Whether records use the producer's timestamp or the broker's append time.",
		Synonym{Name: "log.message.timestamp.type"}),
	dirtyRatioDef(),
	longDef("min.compaction.lag.ms", "0", 0, func(c *TopicConfig) *int64 { return &c.MinCompactionLagMs },
		"Minimum time before a record in a compacted topic can be compacted.",
		Synonym{Name: "log.cleaner.min.compaction.lag.ms"}),
	intDef("min.insync.replicas", "1", 1, maxInt32, func(c *TopicConfig) *int32 { return &c.MinInSyncReplicas },
		"Minimum number of in-sync replicas required to accept and acknowledge a write with acks=all. "+
			"It is capped at the replication factor.",
		Synonym{Name: "min.insync.replicas"}),
	boolDef("preallocate", func(c *TopicConfig) *bool { return &c.Preallocate },
		"Whether disk space for segments is preallocated.", Synonym{Name: "log.preallocate"}),
	longDef("remote.copy.lag.bytes", "-1", -1, func(c *TopicConfig) *int64 { return &c.RemoteCopyLagBytes },
		"Bytes that follow a segment before it is copied to tiered storage. "+
			"Ignored, because a segment is uploaded as soon as it has rolled.",
		Synonym{Name: "log.remote.copy.lag.bytes"}),
	longDef("remote.copy.lag.ms", "0", -1, func(c *TopicConfig) *int64 { return &c.RemoteCopyLagMs },
		"Age at which a segment is copied to tiered storage. "+
			"Ignored, because a segment is uploaded as soon as it has rolled.",
		Synonym{Name: "log.remote.copy.lag.ms"}),
	boolDef("remote.log.copy.disable", func(c *TopicConfig) *bool { return &c.RemoteCopyDisable },
		"Stops the uploads of a tiered topic. Records that are already in the object store remain readable."),
	boolDef("remote.log.delete.on.disable", func(c *TopicConfig) *bool { return &c.RemoteDeleteOnDisable },
		"Allows remote.storage.enable to be set to false, which deletes the topic's records from the object store."),
	boolDef("remote.storage.enable", func(c *TopicConfig) *bool { return &c.RemoteStorage },
		"Uploads rolled segments to the cluster's object store. The local.retention configs then limit the records "+
			"on disk, and the retention configs limit those in both tiers."),
	longDef("retention.bytes", "-1", -1<<63, func(c *TopicConfig) *int64 { return &c.RetentionBytes },
		"Maximum partition size before old segments are deleted, if cleanup.policy includes delete; -1 means no limit.",
		Synonym{Name: "log.retention.bytes"}),
	longDef("retention.ms", strconv.Itoa(BuiltInRetentionMs), -1, func(c *TopicConfig) *int64 { return &c.RetentionMs },
		"How long records are retained before their segments are deleted, if cleanup.policy includes delete; -1 "+
			"means no limit.",
		Synonym{Name: "log.retention.ms"}, Synonym{Name: "log.retention.minutes", UnitMs: minuteMs},
		Synonym{Name: "log.retention.hours", UnitMs: hourMs}),
	wideIntDef("segment.bytes", "268435456", 1<<20, maxInt32, func(c *TopicConfig) *int64 { return &c.SegmentBytes },
		"Size at which the active segment is rolled. Retention and compaction apply to rolled segments.",
		Synonym{Name: "log.segment.bytes"}),
	intDef("segment.index.bytes", "10485760", 4, maxInt32, func(c *TopicConfig) *int32 { return &c.SegmentIndexBytes },
		"Maximum size of an index file. Ignored, because index files are written once and never preallocated.",
		Synonym{Name: "log.index.size.max.bytes"}),
	longDef("segment.jitter.ms", "0", 0, func(c *TopicConfig) *int64 { return &c.SegmentJitterMs },
		"Maximum random jitter applied to segment.ms, so that segments do not all roll at once. Ignored.",
		Synonym{Name: "log.roll.jitter.ms"}, Synonym{Name: "log.roll.jitter.hours", UnitMs: hourMs}),
	longDef("segment.ms", "604800000", 1, func(c *TopicConfig) *int64 { return &c.SegmentMs },
		"Age at which the active segment is rolled even if it is not full.",
		Synonym{Name: "log.roll.ms"}, Synonym{Name: "log.roll.hours", UnitMs: hourMs}),
	boolDef("unclean.leader.election.enable", func(c *TopicConfig) *bool { return &c.UncleanLeaderElection },
		"Allows an out-of-sync replica to become leader. Accepted for compatibility and ignored.",
		Synonym{Name: "unclean.leader.election.enable"}),
}

func cleanupPolicyDef() ConfigDef {
	return ConfigDef{
		Name: "cleanup.policy", Type: TypeList, Default: "delete",
		Doc: "How old records are cleaned up: delete applies retention, and compact keeps the latest record per key. " +
			"Both may be set. An empty list keeps everything.",
		Synonyms: []Synonym{{Name: "log.cleanup.policy"}},
		set: func(c *TopicConfig, value string) (string, error) {
			list := splitList(value)
			var compact, del bool
			for _, e := range list {
				switch e {
				case "compact":
					compact = true
				case "delete":
					del = true
				default:
					return "", errors.New("must contain only compact or delete")
				}
			}
			c.CleanupCompact, c.CleanupDelete = compact, del
			return editList("", ConfigAppend, value), nil // drop duplicates, as Kafka does
		},
		get: func(c *TopicConfig) string {
			var list []string
			if c.CleanupCompact {
				list = append(list, "compact")
			}
			if c.CleanupDelete {
				list = append(list, "delete")
			}
			return joinList(list)
		},
	}
}

func gzipLevelDef() ConfigDef {
	d := intDef("compression.gzip.level", "-1", -1, 9, func(c *TopicConfig) *int32 { return &c.CompressionGzipLevel },
		"Gzip level for batches that the broker compresses itself, when compression.type is gzip; -1 is the codec's "+
			"own default.",
		Synonym{Name: "compression.gzip.level"})
	plain := d.set
	d.set = func(c *TopicConfig, value string) (string, error) {
		if strings.TrimSpace(value) == "0" {
			return "", errors.New("must be -1 or 1 to 9")
		}
		return plain(c, value)
	}
	return d
}

func consistencyDef() ConfigDef {
	return ConfigDef{
		Name: "felix.consistency", Type: TypeString, Default: "",
		Doc: "When a write is committed: leader (once the leader has it) or quorum (once most replicas have it). " +
			"Defaults to quorum with three or more replicas, and to leader otherwise.",
		set: func(c *TopicConfig, value string) (string, error) {
			v, err := ParseConsistency(strings.TrimSpace(value))
			if err != nil {
				return "", err
			}
			c.Consistency = v
			return v.String(), nil
		},
		get: func(c *TopicConfig) string { return c.Consistency.String() },
	}
}

func dirtyRatioDef() ConfigDef {
	return ConfigDef{
		Name: "min.cleanable.dirty.ratio", Type: TypeDouble, Default: "0.5",
		Doc:      "Fraction of a partition that must be uncompacted before the partition is eligible for compaction.",
		Synonyms: []Synonym{{Name: "log.cleaner.min.cleanable.ratio"}},
		set: func(c *TopicConfig, value string) (string, error) {
			v, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil || !(v >= 0 && v <= 1) { // the negation catches NaN
				return "", errors.New("must be a number between 0 and 1")
			}
			c.MinCleanableDirtyRatio = v
			return formatDouble(v), nil
		},
		get: func(c *TopicConfig) string { return formatDouble(c.MinCleanableDirtyRatio) },
	}
}

// formatDouble formats v with a decimal point, as Java does for small numbers.
func formatDouble(v float64) string {
	s := strconv.FormatFloat(v, 'f', -1, 64)
	if !slices.Contains([]byte(s), '.') {
		s += ".0"
	}
	return s
}
