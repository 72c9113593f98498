package raw_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var _ = register(
	Case{
		ID:   "configs.describe",
		What: "DescribeConfigs of a topic: values, sources, types, synonyms, documentation",
		Want: "all present and correct",
	},
	Case{ID: "configs.set", What: "IncrementalAlterConfigs SET retention.ms=60000", Want: "0, 60000 from the topic"},
	Case{ID: "configs.delete", What: "IncrementalAlterConfigs DELETE retention.ms", Want: "0, 604800000 by default"},
	Case{
		ID:   "configs.append",
		What: "APPEND compact to cleanup.policy, then SUBTRACT delete",
		Want: "0, delete,compact; 0, compact",
	},
	Case{
		ID:        "configs.bad",
		What:      "APPEND to retention.ms; a key twice; an unknown key; an unknown operation",
		Want:      "INVALID_CONFIG (40); INVALID_REQUEST (42); INVALID_CONFIG (40); INVALID_REQUEST (42)",
		WantKafka: "INVALID_CONFIG (40); INVALID_REQUEST (42); INVALID_CONFIG (40); UNKNOWN_SERVER_ERROR (-1)",
		Why:       "Felix returns a specific error; Kafka fails with an internal exception",
	},
	Case{
		ID:   "configs.all-or-nothing",
		What: "IncrementalAlterConfigs with one valid and one invalid change",
		Want: "INVALID_CONFIG (40), nothing set",
	},
	Case{ID: "configs.validate", What: "IncrementalAlterConfigs with validate_only", Want: "0, nothing set"},
	Case{
		ID:   "configs.replace",
		What: "AlterConfigs resets omitted keys to their defaults",
		Want: "0; retention.ms 604800000, segment.bytes 2097152",
	},
	Case{
		ID:   "configs.effective",
		What: "max.message.bytes lowered by IncrementalAlterConfigs, then a larger batch",
		Want: "MESSAGE_TOO_LARGE (10)",
	},
	Case{
		ID:   "configs.missing",
		What: "DescribeConfigs and IncrementalAlterConfigs of a missing topic",
		Want: "UNKNOWN_TOPIC_OR_PARTITION (3); UNKNOWN_TOPIC_OR_PARTITION (3)",
	},
	Case{
		ID:   "configs.broker",
		What: "DescribeConfigs of the broker",
		Want: "0, has log.retention.ms or hours, message.max.bytes, num.partitions",
	},
	Case{
		ID:   "configs.cluster-default",
		What: "a 2 MB batch before, with and after a cluster-wide message.max.bytes=10000000; an invalid value",
		Want: "MESSAGE_TOO_LARGE (10); 0 with 10000000, source 3; MESSAGE_TOO_LARGE (10); INVALID_REQUEST (42)",
	},
	Case{
		ID:   "configs.broker-limits",
		What: "the broker's log.retention.hours; offsets.retention.minutes; transaction.max.timeout.ms",
		Want: "168 INT; 10080 INT; 900000 INT",
	},
	Case{
		ID:   "configs.delete-unset",
		What: "deleting an unset config of the cluster: a topic default; another config; of one broker; of a group",
		Want: "0; 0; 0; 0",
	},
	Case{ID: "configs.named", What: "DescribeConfigs with two names", Want: "only the requested configs"},
	Case{
		ID:   "configs.compact",
		What: "DescribeConfigs of a topic created with cleanup.policy=compact",
		Want: "compact, dynamic topic config",
	},
)

// topicConfigs returns the error code and the named configs of a topic, or all configs if none are named.
func (c *client) topicConfigs(
	topic string, configs ...string,
) (int16, map[string]kmsg.DescribeConfigsResponseResourceConfig) {
	c.t.Helper()
	return c.describeConfigs(kmsg.ConfigResourceTypeTopic, topic, configs...)
}

func (c *client) describeConfigs(
	kind kmsg.ConfigResourceType, resource string, configs ...string,
) (int16, map[string]kmsg.DescribeConfigsResponseResourceConfig) {
	c.t.Helper()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version, req.IncludeSynonyms, req.IncludeDocumentation = 4, true, true
	rr := kmsg.NewDescribeConfigsRequestResource()
	rr.ResourceType, rr.ResourceName, rr.ConfigNames = kind, resource, configs
	req.Resources = append(req.Resources, rr)
	resp := do[*kmsg.DescribeConfigsResponse](c, req).Resources[0]
	out := map[string]kmsg.DescribeConfigsResponseResourceConfig{}
	for _, config := range resp.Configs {
		out[config.Name] = config
	}
	return resp.ErrorCode, out
}

// configWithSource returns a topic config's value followed by its source, such as "604800000 by default".
func (c *client) configWithSource(topic, key string) string {
	c.t.Helper()
	_, configs := c.topicConfigs(topic, key)
	config := configs[key]
	switch config.Source {
	case kmsg.ConfigSourceDynamicTopicConfig:
		return stringOrNull(config.Value) + " from the topic"
	case kmsg.ConfigSourceDefaultConfig:
		return stringOrNull(config.Value) + " by default"
	default:
		return fmt.Sprintf("%s, source %d", stringOrNull(config.Value), config.Source)
	}
}

// configChange is one entry of an IncrementalAlterConfigs request.
type configChange struct {
	op         int8
	key, value string
}

// alterTopicConfigs sends IncrementalAlterConfigs and returns the error code. If validate is set, the server only
// validates the changes.
func (c *client) alterTopicConfigs(topic string, validate bool, changes ...configChange) int16 {
	c.t.Helper()
	return c.alterConfigs(kmsg.ConfigResourceTypeTopic, topic, validate, changes...)
}

func (c *client) alterConfigs(kind kmsg.ConfigResourceType, name string, validate bool, changes ...configChange) int16 {
	c.t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Version, req.ValidateOnly = 1, validate
	rr := kmsg.NewIncrementalAlterConfigsRequestResource()
	rr.ResourceType, rr.ResourceName = kind, name
	for _, a := range changes {
		rc := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		rc.Name, rc.Op = a.key, kmsg.IncrementalAlterConfigOp(a.op)
		if a.op != 1 {
			rc.Value = &a.value
		}
		rr.Configs = append(rr.Configs, rc)
	}
	req.Resources = append(req.Resources, rr)
	return do[*kmsg.IncrementalAlterConfigsResponse](c, req).Resources[0].ErrorCode
}

// requiredConfigTypes lists topic configs that DescribeConfigs v3+ must return, with their types.
var requiredConfigTypes = map[string]kmsg.ConfigType{
	"cleanup.policy": kmsg.ConfigTypeList, "retention.ms": kmsg.ConfigTypeLong, "retention.bytes": kmsg.ConfigTypeLong,
	"max.message.bytes": kmsg.ConfigTypeInt, "min.insync.replicas": kmsg.ConfigTypeInt,
	"compression.type": kmsg.ConfigTypeString,
	"segment.bytes":    kmsg.ConfigTypeInt, "segment.ms": kmsg.ConfigTypeLong,
	"message.timestamp.type": kmsg.ConfigTypeString,
	"delete.retention.ms":    kmsg.ConfigTypeLong, "min.cleanable.dirty.ratio": kmsg.ConfigTypeDouble,
	"message.timestamp.after.max.ms": kmsg.ConfigTypeLong, "message.timestamp.before.max.ms": kmsg.ConfigTypeLong,
	"flush.messages": kmsg.ConfigTypeLong, "preallocate": kmsg.ConfigTypeBoolean,
}

func TestDescribeAndAlterConfigs(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1, "segment.bytes=2097152")
	code, configs := c.topicConfigs(topic)
	var wrong []string
	for key, kind := range requiredConfigTypes {
		config, ok := configs[key]
		if !ok || config.Value == nil || config.ConfigType != kind || config.Source == 0 || config.Documentation == nil {
			wrong = append(wrong, fmt.Sprintf("%s: %+v", key, config))
		}
	}
	segment := configs["segment.bytes"]
	if len(segment.ConfigSynonyms) < 2 || segment.Source != kmsg.ConfigSourceDynamicTopicConfig ||
		segment.IsSensitive || segment.ReadOnly {
		wrong = append(wrong, fmt.Sprintf("segment.bytes: %+v", segment))
	}
	slices.Sort(wrong)
	got := strings.Join(wrong, "; ")
	if code == 0 && got == "" {
		got = "all present and correct"
	}
	expect(t, "configs.describe", got)
	alter := func(validate bool, changes ...configChange) string {
		return codeName(c.alterTopicConfigs(topic, validate, changes...))
	}
	expect(t, "configs.set", alter(false, configChange{
		0, "retention.ms", "60000",
	})+", "+c.configWithSource(topic, "retention.ms"))
	expect(t, "configs.delete", alter(false, configChange{1, "retention.ms", ""})+", "+
		c.configWithSource(topic, "retention.ms"))
	appended := alter(false, configChange{
		2, "cleanup.policy", "compact",
	}) + ", " + strings.TrimSuffix(c.configWithSource(topic, "cleanup.policy"), " from the topic")
	expect(t, "configs.append", appended+"; "+alter(false, configChange{
		3, "cleanup.policy", "delete",
	})+", "+strings.TrimSuffix(c.configWithSource(topic, "cleanup.policy"), " from the topic"))
	expect(t, "configs.bad", strings.Join([]string{
		alter(false, configChange{2, "retention.ms", "5"}),
		alter(false, configChange{0, "retention.ms", "5"}, configChange{0, "retention.ms", "6"}),
		alter(false, configChange{0, "no.such.config", "5"}),
		alter(false, configChange{9, "retention.ms", "5"}),
	}, "; "))
	got = alter(false, configChange{0, "retention.ms", "70000"}, configChange{0, "segment.bytes", "many"})
	if c.configWithSource(topic, "retention.ms") == "604800000 by default" {
		got += ", nothing set"
	}
	expect(t, "configs.all-or-nothing", got)
	got = alter(true, configChange{0, "retention.ms", "70000"})
	if c.configWithSource(topic, "retention.ms") == "604800000 by default" {
		got += ", nothing set"
	}
	expect(t, "configs.validate", got)
	_, two := c.topicConfigs(topic, "retention.ms", "segment.bytes")
	got = fmt.Sprintf("%d", len(two))
	if _, ok := two["retention.ms"]; ok && len(two) == 2 {
		got = "only the requested configs"
	}
	expect(t, "configs.named", got)

	alter(false, configChange{0, "retention.ms", "60000"})
	req := kmsg.NewPtrAlterConfigsRequest()
	req.Version = 2
	rr := kmsg.NewAlterConfigsRequestResource()
	rr.ResourceType, rr.ResourceName = kmsg.ConfigResourceTypeTopic, topic
	rc := kmsg.NewAlterConfigsRequestResourceConfig()
	rc.Name, rc.Value = "segment.bytes", kmsg.StringPtr("2097152")
	rr.Configs = append(rr.Configs, rc)
	req.Resources = append(req.Resources, rr)
	replaced := codeName(do[*kmsg.AlterConfigsResponse](c, req).Resources[0].ErrorCode)
	value := func(key string) string {
		_, configs := c.topicConfigs(topic, key)
		return key + " " + stringOrNull(configs[key].Value)
	}
	expect(t, "configs.replace", replaced+"; "+value("retention.ms")+", "+value("segment.bytes"))
	alter(false, configChange{0, "max.message.bytes", "1000"})
	var effective string
	await(t, "the new limit", func() bool {
		effective = codeName(c.produce(topic, 0, batchOfSize(1001)).ErrorCode)
		return effective != "0"
	})
	expect(t, "configs.effective", effective)

	missing := uniqueName(t)
	code, _ = c.topicConfigs(missing)
	expect(t, "configs.missing", codeNames(code, c.alterTopicConfigs(missing, false,
		configChange{0, "retention.ms", "5"})))
	compact := c.newTopic(1, "cleanup.policy=compact")
	shown := c.configWithSource(compact, "cleanup.policy")
	if shown == "compact from the topic" {
		shown = "compact, dynamic topic config"
	}
	expect(t, "configs.compact", shown)
	code, broker := c.describeConfigs(kmsg.ConfigResourceTypeBroker, fmt.Sprint(c.metadata(9).Brokers[0].NodeID))
	got = codeName(code)
	_, hours := broker["log.retention.hours"]
	_, ms := broker["log.retention.ms"]
	_, size := broker["message.max.bytes"]
	_, partitions := broker["num.partitions"]
	if (hours || ms) && size && partitions {
		got += ", has log.retention.ms or hours, message.max.bytes, num.partitions"
	}
	expect(t, "configs.broker", got)
}

// This test changes the shared server, so it must not run in parallel.
func TestClusterWideTopicDefault(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("opens the partition"))
	alter := func(op int8, value string) int16 {
		return c.alterConfigs(kmsg.ConfigResourceTypeBroker, "", false, configChange{op, "message.max.bytes", value})
	}
	defer alter(1, "")
	produce := func(accepted bool) (code string) {
		await(t, "the new limit", func() bool {
			code = codeName(c.produce(topic, 0, valueBatch(strings.Repeat("x", 2_000_000))).ErrorCode)
			return (code == "0") == accepted
		})
		return code
	}
	got := produce(false)
	if code := alter(0, "10000000"); code != 0 {
		t.Fatal(codeName(code))
	}
	got += "; " + produce(true) + " with " + c.configWithSource(topic, "max.message.bytes")
	alter(1, "")
	expect(t, "configs.cluster-default", got+"; "+produce(false)+"; "+codeName(alter(0, "x")))
}

func TestBrokerReportsRetentionAndTransactionLimits(t *testing.T) {
	c := dial(t)
	_, configs := c.describeConfigs(kmsg.ConfigResourceTypeBroker, fmt.Sprint(c.metadata(9).Brokers[0].NodeID))
	var got []string
	for _, name := range []string{"log.retention.hours", "offsets.retention.minutes", "transaction.max.timeout.ms"} {
		got = append(got, fmt.Sprint(stringOrNull(configs[name].Value), " ", configs[name].ConfigType))
	}
	expect(t, "configs.broker-limits", strings.Join(got, "; "))
}

func TestDeleteUnsetConfig(t *testing.T) {
	c := dial(t)
	remove := func(kind kmsg.ConfigResourceType, resource, key string) int16 {
		return c.alterConfigs(kind, resource, false, configChange{op: 1, key: key})
	}
	const broker = kmsg.ConfigResourceTypeBroker
	expect(t, "configs.delete-unset", codeNames(
		remove(broker, "", "log.roll.ms"), remove(broker, "", "log.cleaner.threads"),
		remove(broker, fmt.Sprint(c.metadata(9).Brokers[0].NodeID), "log.cleaner.threads"),
		remove(kmsg.ConfigResourceTypeGroupConfig, newGroup(t), "streams.session.timeout.ms"),
	))
}
