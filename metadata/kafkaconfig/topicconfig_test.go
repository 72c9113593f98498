package kafkaconfig

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

// kafkaTopicConfigs lists the type and default of each topic config in Apache Kafka 4.3.1. preallocate and
// segment.bytes use Felix's defaults instead of Kafka's false and 1 GiB.
var kafkaTopicConfigs = map[string]struct {
	typ ConfigType
	def string
}{
	"cleanup.policy": {TypeList, "delete"}, "compression.gzip.level": {TypeInt, "-1"},
	"compression.lz4.level": {TypeInt, "9"},
	"compression.type":      {TypeString, "producer"}, "compression.zstd.level": {TypeInt, "3"},
	"delete.retention.ms":  {TypeLong, "86400000"},
	"file.delete.delay.ms": {TypeLong, "60000"}, "flush.messages": {TypeLong, "9223372036854775807"},
	"flush.ms": {TypeLong, "9223372036854775807"},
	"follower.replication.throttled.replicas": {TypeList, ""}, "index.interval.bytes": {TypeInt, "4096"},
	"leader.replication.throttled.replicas": {TypeList, ""}, "local.retention.bytes": {TypeLong, "-2"},
	"local.retention.ms":    {TypeLong, "-2"},
	"max.compaction.lag.ms": {TypeLong, "9223372036854775807"}, "max.message.bytes": {TypeInt, "1048588"},
	"message.timestamp.after.max.ms":  {TypeLong, "3600000"},
	"message.timestamp.before.max.ms": {TypeLong, "9223372036854775807"},
	"message.timestamp.type":          {TypeString, "CreateTime"}, "min.cleanable.dirty.ratio": {TypeDouble, "0.5"},
	"min.compaction.lag.ms": {TypeLong, "0"},
	"min.insync.replicas":   {TypeInt, "1"}, "preallocate": {TypeBoolean, "false"},
	"remote.log.copy.disable":      {TypeBoolean, "false"},
	"remote.log.delete.on.disable": {TypeBoolean, "false"}, "remote.storage.enable": {TypeBoolean, "false"},
	"retention.bytes": {TypeLong, "-1"},
	"retention.ms":    {TypeLong, "604800000"}, "segment.bytes": {TypeInt, "268435456"},
	"segment.index.bytes": {TypeInt, "10485760"},
	"segment.jitter.ms":   {TypeLong, "0"}, "segment.ms": {TypeLong, "604800000"},
	"unclean.leader.election.enable": {TypeBoolean, "false"},

	"errors.deadletterqueue.group.enable": {TypeBoolean, "false"}, // since Kafka 4.4
	"max.decompressed.message.bytes":      {TypeInt, "2147483639"},
	"remote.copy.lag.bytes":               {TypeLong, "-1"},
	"remote.copy.lag.ms":                  {TypeLong, "0"},
}

func TestTopicConfigTable(t *testing.T) {
	def := DefaultTopicConfig()
	seen := map[string]bool{}
	last := ""
	for _, d := range TopicConfigs() {
		if d.Name <= last {
			t.Errorf("%s follows %s, but the table must be sorted", d.Name, last)
		}
		last = d.Name
		seen[d.Name] = true
		if TopicConfigByName(d.Name) == nil {
			t.Errorf("%s is not found by name", d.Name)
		}
		if d.Doc == "" {
			t.Errorf("%s has no documentation", d.Name)
		}
		if got := d.Value(def); got != d.Default {
			t.Errorf("%s: default is %q, want %q", d.Name, got, d.Default)
		}
		if want, ok := kafkaTopicConfigs[d.Name]; ok && (d.Type != want.typ || d.Default != want.def) {
			t.Errorf("%s: type %d, default %q, want %d, %q as Kafka", d.Name, d.Type, d.Default, want.typ, want.def)
		} else if !ok && !strings.HasPrefix(d.Name, "felix.") && !d.ConfiguresSchemas() {
			t.Errorf("%s is neither a Kafka config nor prefixed with felix.", d.Name)
		}
	}
	for name := range kafkaTopicConfigs {
		if !seen[name] {
			t.Errorf("%s is missing", name)
		}
	}
}

// The expected results match Kafka 4.3.1's validation, except where noted.
func TestConfigValueValidation(t *testing.T) {
	const rejected = "\x00"
	for _, c := range []struct{ name, value, want string }{
		{"cleanup.policy", "delete", "delete"},
		{"cleanup.policy", "compact,delete", "compact,delete"},
		{"cleanup.policy", "delete, compact", "delete,compact"},
		{"cleanup.policy", "", ""},
		{"cleanup.policy", "compact,compact", "compact"},
		{"cleanup.policy", "foo", rejected},
		{"cleanup.policy", "COMPACT", rejected},
		{"cleanup.policy", " delete ", "delete"},
		{"cleanup.policy", "delete,", rejected},
		{"retention.ms", "-1", "-1"},
		{"retention.ms", "-2", rejected},
		{"retention.ms", "007", "7"},
		{"retention.ms", "+5", "5"},
		{"retention.ms", " 5 ", "5"},
		{"retention.ms", "", rejected},
		{"retention.ms", "abc", rejected},
		{"retention.ms", "9223372036854775807", "9223372036854775807"},
		{"retention.ms", "9223372036854775808", rejected},
		{"retention.ms", "1.5", rejected},
		{"retention.bytes", "-5", "-5"},
		{"segment.bytes", "1048576", "1048576"},
		{"segment.bytes", "1048575", rejected},
		{"segment.bytes", "2147483647", "2147483647"},
		{"segment.bytes", "2147483648", rejected},
		{"min.cleanable.dirty.ratio", "0", "0.0"},
		{"min.cleanable.dirty.ratio", "1", "1.0"},
		{"min.cleanable.dirty.ratio", "1.1", rejected},
		{"min.cleanable.dirty.ratio", "-0.1", rejected},
		{"min.cleanable.dirty.ratio", "NaN", rejected}, // Kafka accepts NaN
		{"min.cleanable.dirty.ratio", "0.50", "0.5"},
		{"min.cleanable.dirty.ratio", "1e-3", "0.001"},
		{"min.cleanable.dirty.ratio", ".5", "0.5"},
		{"preallocate", "FALSE", "false"},
		{"preallocate", " True ", "true"},
		{"preallocate", "yes", rejected},
		{"preallocate", "", rejected},
		{"compression.type", "gzip", "gzip"},
		{"compression.type", "GZIP", rejected},
		{"compression.type", "none", rejected},
		{"compression.type", " lz4 ", "lz4"},
		{"compression.gzip.level", "-1", "-1"},
		{"compression.gzip.level", "0", rejected},
		{"compression.gzip.level", "9", "9"},
		{"compression.gzip.level", "10", rejected},
		{"compression.lz4.level", "0", rejected},
		{"compression.lz4.level", "17", "17"},
		{"compression.zstd.level", "-131072", "-131072"},
		{"message.timestamp.type", "LogAppendTime", "LogAppendTime"},
		{"message.timestamp.type", "createtime", rejected},
		{"min.insync.replicas", "0", rejected},
		{"flush.messages", "0", rejected},
		{"flush.messages", "1", "1"},
		{"leader.replication.throttled.replicas", "*", "*"},
		{"leader.replication.throttled.replicas", "0:1,1:2", "0:1,1:2"},
		{"leader.replication.throttled.replicas", "a", rejected},
		{"leader.replication.throttled.replicas", "*,0:1", rejected},
		{"leader.replication.throttled.replicas", "0:1:2", rejected},
		{"leader.replication.throttled.replicas", "", ""},
		{"remote.storage.enable", "false", "false"},
		{"remote.storage.enable", "true", "true"},
		{"remote.log.copy.disable", "true", "true"},
		{"local.retention.ms", "-3", rejected},
		{"local.retention.ms", "100", "100"},
		{"unclean.leader.election.enable", "true", "true"},
		{"max.message.bytes", "-1", rejected},
		{"max.message.bytes", "0", "0"},
		{"max.compaction.lag.ms", "0", rejected},
		{"segment.index.bytes", "3", rejected},
		{"message.format.version", "3.0", rejected},
		{"foo.bar", "1", rejected},
		{"felix.consistency", "quorum", "quorum"},
		{"felix.consistency", "", ""},
		{"felix.consistency", "most", rejected},
		{ValueSchemaValidation, "TRUE", "true"},
		{KeySubjectStrategy, " RecordNameStrategy", "RecordNameStrategy"},
		{ValueSubjectStrategy, "io.confluent.kafka.serializers.subject.RecordNameStrategy", "io.confluent.kafka.serializers.subject.RecordNameStrategy"},
		{ValueSubjectStrategy, "com.example.RecordNameStrategy", rejected},
		{ValueSubjectStrategy, "", rejected},
	} {
		got, err := CanonicalOverrides(map[string]string{c.name: c.value})
		switch {
		case c.want == rejected && errcode.Of(err) != errcode.InvalidConfig:
			t.Errorf("%s=%q: %v, %v, want InvalidConfig", c.name, c.value, got, err)
		case c.want == rejected && !strings.Contains(err.Error(), c.name):
			t.Errorf("%s=%q: error does not name the config: %v", c.name, c.value, err)
		case c.want != rejected && (err != nil || got[c.name] != c.want):
			t.Errorf("%s=%q: %v, %v, want %q", c.name, c.value, got, err, c.want)
		}
	}
}

func TestConflictingConfigsAreRejected(t *testing.T) {
	bad := map[string]string{"min.compaction.lag.ms": "10", "max.compaction.lag.ms": "9"}
	if _, err := CanonicalOverrides(bad); errcode.Of(err) != errcode.InvalidConfig {
		t.Errorf("min above max compaction lag: %v, want InvalidConfig", err)
	}
	if got, err := CanonicalOverrides(nil); got != nil || err != nil {
		t.Errorf("CanonicalOverrides(nil) = %v, %v", got, err)
	}
}

func TestParseTopicConfig(t *testing.T) {
	base := DefaultTopicConfig()
	base.RetentionMs = 42
	c, err := ParseTopicConfig(map[string]string{
		"cleanup.policy": "compact", "segment.bytes": "2097152", "compression.type": "zstd",
		"compression.zstd.level": "7", "message.timestamp.type": "LogAppendTime",
	}, base)
	if err != nil {
		t.Fatal(err)
	}
	if !c.CleanupCompact || c.CleanupDelete || c.SegmentBytes != 2<<20 || !c.LogAppendTime || c.RetentionMs != 42 {
		t.Errorf("parsed %+v", c)
	}
	if codec, keep := c.Codec(); codec != 4 || keep || c.CodecLevel() != 7 {
		t.Errorf("Codec() = %d, %t, level %d, want 4, false, 7", codec, keep, c.CodecLevel())
	}
	if _, keep := base.Codec(); !keep || base.SegmentBytes != 256<<20 {
		t.Errorf("the base was changed: %+v", base)
	}
}

func TestApplyConfigChange(t *testing.T) {
	now := map[string]string{"cleanup.policy": "compact", "retention.ms": "5"}
	for _, c := range []struct {
		change ConfigChange
		value  string
		set    bool
		kind   errcode.Kind
	}{
		{ConfigChange{"retention.ms", ConfigSet, "7"}, "7", true, errcode.OK},
		{ConfigChange{"retention.ms", ConfigDelete, ""}, "", false, errcode.OK},
		{ConfigChange{"retention.ms", ConfigAppend, "7"}, "", false, errcode.InvalidConfig},
		{ConfigChange{"cleanup.policy", ConfigAppend, "delete"}, "compact,delete", true, errcode.OK},
		{ConfigChange{"cleanup.policy", ConfigAppend, "compact"}, "compact", true, errcode.OK},
		{ConfigChange{"cleanup.policy", ConfigSubtract, "compact,delete"}, "", true, errcode.OK},
		{ConfigChange{"leader.replication.throttled.replicas", ConfigAppend, "0:1"}, "0:1", true, errcode.OK},
		{ConfigChange{"no.such", ConfigSet, "1"}, "", false, errcode.InvalidConfig},
		{ConfigChange{"retention.ms", 9, "1"}, "", false, errcode.InvalidRequest},
	} {
		value, set, err := ApplyConfigChange(now, c.change)
		if value != c.value || set != c.set || errcode.Of(err) != c.kind {
			t.Errorf("%+v: %q, %t, %v, want %q, %t, %v", c.change, value, set, err, c.value, c.set, c.kind)
		}
	}
	if value, _, _ := ApplyConfigChange(nil, ConfigChange{"cleanup.policy", ConfigAppend, "compact"}); value != "delete,compact" {
		t.Errorf("append to the default gives %q, want delete,compact", value)
	}
}
