package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func describeConfigs(
	t *testing.T, h *brokerHarness, version int16, kind kmsg.ConfigResourceType, name string, synonyms bool,
	names ...string,
) kmsg.DescribeConfigsResponseResource {
	t.Helper()
	req := withVersion(kmsg.NewPtrDescribeConfigsRequest(), version)
	req.IncludeSynonyms, req.IncludeDocumentation = synonyms, synonyms
	r := kmsg.NewDescribeConfigsRequestResource()
	r.ResourceType, r.ResourceName, r.ConfigNames = kind, name, names
	req.Resources = append(req.Resources, r)
	resp := h.roundTrip(req).(*kmsg.DescribeConfigsResponse)
	if len(resp.Resources) != 1 || resp.Resources[0].ResourceName != name || resp.Resources[0].ResourceType != kind {
		t.Fatalf("unexpected response %+v", resp)
	}
	return resp.Resources[0]
}

func TestDescribeConfigs(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.roundTrip(newCreateTopicsRequest(7, topicSpec{
		name: "t", partitions: 1, factor: 1, configs: map[string]string{"cleanup.policy": "compact"},
	}))
	const topic, node = kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeBroker
	for v := int16(0); v <= 4; v++ {
		r := describeConfigs(t, h, v, topic, "t", true)
		if len(r.Configs) != len(kafkaconfig.TopicConfigs()) || r.ErrorCode != 0 {
			t.Fatalf("version %d: %d configurations, error %d", v, len(r.Configs), r.ErrorCode)
		}
		for _, c := range r.Configs {
			overridden := c.Name == "cleanup.policy"
			switch {
			case c.Value == nil, c.ReadOnly, c.IsSensitive:
				t.Errorf("version %d: %+v", v, c)
			case overridden && *c.Value != "compact":
				t.Errorf("cleanup.policy = %s, want compact (Kafka Connect checks this at startup)", *c.Value)
			case v == 0 && c.IsDefault == overridden:
				t.Errorf("version 0: %s default %t", c.Name, c.IsDefault)
			case v >= 1 && overridden && (c.Source != kmsg.ConfigSourceDynamicTopicConfig ||
				len(c.ConfigSynonyms) != 2):
				t.Errorf("version %d: %s has source %d, synonyms %+v", v, c.Name, c.Source, c.ConfigSynonyms)
			case v >= 1 && !overridden && c.Source != kmsg.ConfigSourceDefaultConfig:
				t.Errorf("version %d: %s has source %d", v, c.Name, c.Source)
			case v >= 3 && (c.ConfigType == 0 || orEmpty(c.Documentation) == ""):
				t.Errorf("version %d: %s has type %d, documentation %q",
					v, c.Name, c.ConfigType, orEmpty(c.Documentation))
			case v >= 1 && c.Name == "retention.ms" &&
				(len(c.ConfigSynonyms) != 1 || c.ConfigSynonyms[0].Name != "log.retention.hours" ||
					orEmpty(c.ConfigSynonyms[0].Value) != "168"):
				t.Errorf("retention.ms has synonyms %+v", c.ConfigSynonyms)
			}
		}
	}
	if r := describeConfigs(t, h, 4, topic, "t", false, "retention.ms", "no.such", "segment.bytes"); len(r.Configs) != 2 {
		t.Errorf("%d configurations for two known names", len(r.Configs))
	} else if r.Configs[0].Documentation != nil || len(r.Configs[0].ConfigSynonyms) != 0 {
		t.Errorf("got documentation or synonyms that were not requested: %+v", r.Configs[0])
	}
	self := fmt.Sprint(h.self)
	r := describeConfigs(t, h, 4, node, self, true)
	byName := map[string]kmsg.DescribeConfigsResponseResourceConfig{}
	for _, c := range r.Configs {
		byName[c.Name] = c
		topicConfig, _ := kafkaconfig.TopicConfigBySynonym(c.Name)
		if c.ReadOnly != (topicConfig == nil) || c.Value == nil || len(c.ConfigSynonyms) != 1 {
			t.Errorf("broker configuration %+v", c)
		}
	}
	for name, want := range map[string]string{
		"num.partitions": "2", "broker.id": self, "log.retention.ms": "604800000",
		"advertised.listeners": "PLAINTEXT://127.0.0.1:9092", "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT",
	} {
		if got := orEmpty(byName[name].Value); got != want {
			t.Errorf("%s = %q, want %q", name, got, want)
		}
	}
	for _, c := range []struct {
		kind    kmsg.ConfigResourceType
		name    string
		want    errcode.Kind
		configs int
	}{
		{topic, "none", errcode.UnknownShard, 0},
		{topic, "a b", errcode.InvalidTopic, 0},
		{node, "", errcode.OK, 0},
		{node, "99", errcode.InvalidRequest, 0},
		{kmsg.ConfigResourceTypeBrokerLogger, self, errcode.InvalidRequest, 0},
		{kmsg.ConfigResourceTypeClientMetrics, "m", errcode.InvalidRequest, 0},
		{kmsg.ConfigResourceTypeGroupConfig, "g", errcode.OK, 23},
		{kmsg.ConfigResourceType(99), "x", errcode.InvalidRequest, 0},
	} {
		r := describeConfigs(t, h, 4, c.kind, c.name, false)
		wantCode(t, fmt.Sprintf("resource %d %q", c.kind, c.name), r.ErrorCode, c.want)
		if len(r.Configs) != c.configs || (c.want != errcode.OK) != (orEmpty(r.ErrorMessage) != "") {
			t.Errorf("resource %d %q: %d configurations, message %q",
				c.kind, c.name, len(r.Configs), orEmpty(r.ErrorMessage))
		}
	}
}
