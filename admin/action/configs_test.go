package action

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// A config that is in neither list needs a decision: if a change of it can delete records, newCuts must count them.
func TestEveryTopicConfigThatDeletesRecordsIsCounted(t *testing.T) {
	deleting := map[string]func(before, after *kafkaconfig.TopicConfig){
		"retention.ms":               func(before, after *kafkaconfig.TopicConfig) { before.RetentionMs, after.RetentionMs = 2, 0 },
		"retention.bytes":            func(before, after *kafkaconfig.TopicConfig) { before.RetentionBytes, after.RetentionBytes = 2, 1 },
		"cleanup.policy":             func(before, _ *kafkaconfig.TopicConfig) { before.CleanupCompact = false },
		"remote.storage.enable":      func(before, _ *kafkaconfig.TopicConfig) { before.RemoteStorage = true },
		"min.compaction.lag.ms":      func(before, _ *kafkaconfig.TopicConfig) { before.MinCompactionLagMs = 1 },
		"felix.retention.jobs.bytes": nil, // see TestChangeIsGuardedIfItEndangersJobs
	}
	// These change when the records go that other configs have given up, or where they are kept.
	keeping := strings.Fields(`compression.gzip.level compression.lz4.level compression.type compression.zstd.level
		confluent.key.schema.validation confluent.key.subject.name.strategy confluent.value.schema.validation
		confluent.value.subject.name.strategy delete.retention.ms errors.deadletterqueue.group.enable felix.consistency
		felix.id.window.ms felix.partitioner file.delete.delay.ms flush.messages flush.ms follower.replication.throttled.replicas
		index.interval.bytes leader.replication.throttled.replicas local.retention.bytes local.retention.ms
		max.compaction.lag.ms max.decompressed.message.bytes max.message.bytes message.timestamp.after.max.ms
		message.timestamp.before.max.ms message.timestamp.type min.cleanable.dirty.ratio min.insync.replicas preallocate
		remote.copy.lag.bytes remote.copy.lag.ms remote.log.copy.disable remote.log.delete.on.disable segment.bytes
		segment.index.bytes segment.jitter.ms segment.ms unclean.leader.election.enable`)
	for _, def := range kafkaconfig.TopicConfigs() {
		change, deletes := deleting[def.Name]
		if deletes == slices.Contains(keeping, def.Name) || deletes != kafka.MayDeleteRecords(def.Name) {
			t.Errorf("%s must be in one of the lists, and MayDeleteRecords must agree", def.Name)
		}
		if change == nil {
			continue
		}
		before := kafkaconfig.TopicConfig{CleanupDelete: true, CleanupCompact: true, RetentionMs: -1, RetentionBytes: -1}
		after := before
		change(&before, &after)
		from, to := &metadata.Topic{Config: &before}, &metadata.Topic{Config: &after}
		if len(newCuts(from, to, time.Now())) == 0 || len(newCuts(to, from, time.Now())) > 0 {
			t.Errorf("%s: only one direction of the change must delete records", def.Name)
		}
		if !endangersJobs(from, to) || endangersJobs(to, from) || endangersJobs(from, from) || newCuts(from, from, time.Now()) != nil {
			t.Errorf("%s: only that change must endanger jobs", def.Name)
		}
	}
}
