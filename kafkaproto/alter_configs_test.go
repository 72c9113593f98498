package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestAlterConfigs(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(1, "t")
	value := func(s string) *string { return &s }
	type op struct {
		name  string
		op    kmsg.IncrementalAlterConfigOp
		value *string
	}
	incremental := func(
		kind kmsg.ConfigResourceType, name string, validate bool, ops ...op,
	) kmsg.IncrementalAlterConfigsResponseResource {
		t.Helper()
		req := withVersion(kmsg.NewPtrIncrementalAlterConfigsRequest(), 1)
		req.ValidateOnly = validate
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = kind, name
		for _, o := range ops {
			rc := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
			rc.Name, rc.Op, rc.Value = o.name, o.op, o.value
			r.Configs = append(r.Configs, rc)
		}
		req.Resources = append(req.Resources, r)
		resp := h.roundTrip(req).(*kmsg.IncrementalAlterConfigsResponse)
		if len(resp.Resources) != 1 || resp.Resources[0].ResourceName != name {
			t.Fatalf("unexpected response %+v", resp)
		}
		return resp.Resources[0]
	}
	const topic = kmsg.ConfigResourceTypeTopic
	has := func(want string) {
		t.Helper()
		if got := fmt.Sprint(h.findTopic("t").Overrides); got != want {
			t.Errorf("overrides = %s, want %s", got, want)
		}
	}
	for _, c := range []struct {
		name string
		ops  []op
		kind errcode.Kind
		has  string
	}{
		{
			"set",
			[]op{{"retention.ms", 0, value("1000")}, {"segment.ms", 0, value("7")}},
			errcode.OK,
			"map[retention.ms:1000 segment.ms:7]",
		},
		{
			"append",
			[]op{{"cleanup.policy", 2, value("compact")}},
			errcode.OK,
			"map[cleanup.policy:delete,compact retention.ms:1000 segment.ms:7]",
		},
		{
			"subtract",
			[]op{{"cleanup.policy", 3, value("delete")}},
			errcode.OK,
			"map[cleanup.policy:compact retention.ms:1000 segment.ms:7]",
		},
		{"delete", []op{{"segment.ms", 1, nil}, {"cleanup.policy", 1, nil}}, errcode.OK, "map[retention.ms:1000]"},
		{"unknown", []op{{"no.such", 0, value("1")}}, errcode.InvalidConfig, "map[retention.ms:1000]"},
		{
			"all_or_nothing",
			[]op{{"segment.ms", 0, value("9")}, {"retention.ms", 0, value("soon")}},
			errcode.InvalidConfig, "map[retention.ms:1000]",
		},
		{
			"duplicate_key",
			[]op{{"segment.ms", 0, value("9")}, {"segment.ms", 0, value("8")}},
			errcode.InvalidRequest,
			"map[retention.ms:1000]",
		},
		{"null", []op{{"segment.ms", 0, nil}}, errcode.InvalidRequest, "map[retention.ms:1000]"},
		{"append_to_number", []op{{"segment.ms", 2, value("9")}}, errcode.InvalidConfig, "map[retention.ms:1000]"},
		{"unknown_operation", []op{{"segment.ms", 9, value("9")}}, errcode.InvalidRequest, "map[retention.ms:1000]"},
	} {
		r := incremental(topic, "t", false, c.ops...)
		wantCode(t, c.name, r.ErrorCode, c.kind)
		if (c.kind != errcode.OK) != (orEmpty(r.ErrorMessage) != "") {
			t.Errorf("%s: message %q", c.name, orEmpty(r.ErrorMessage))
		}
		has(c.has)
	}
	wantCode(t, "validate", incremental(topic, "t", true, op{"segment.ms", 0, value("9")}).ErrorCode, errcode.OK)
	wantCode(t, "validate invalid value", incremental(topic, "t", true, op{
		"segment.ms", 0, value("x"),
	}).ErrorCode, errcode.InvalidConfig)
	has("map[retention.ms:1000]")
	if got := h.findTopic("t").Config.RetentionMs; got != 1000 {
		t.Errorf("effective retention.ms = %d, want 1000", got)
	}
	wantCode(t, "missing topic", incremental(topic, "none", false).ErrorCode, errcode.UnknownShard)
	wantCode(t, "illegal topic", incremental(topic, "a b", false).ErrorCode, errcode.InvalidTopic)
	wantCode(t, "broker", incremental(kmsg.ConfigResourceTypeBroker, "1", false, op{
		"num.io.threads", 0, value("9"),
	}).ErrorCode, errcode.InvalidRequest)
	wantCode(t, "unnamed group",
		incremental(kmsg.ConfigResourceTypeGroupConfig, "", false).ErrorCode, errcode.InvalidRequest)

	replace := withVersion(kmsg.NewPtrAlterConfigsRequest(), 2)
	for _, name := range []string{"t", "dup", "dup"} {
		r := kmsg.NewAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = topic, name
		rc := kmsg.NewAlterConfigsRequestResourceConfig()
		rc.Name, rc.Value = "max.message.bytes", value("5000")
		r.Configs = append(r.Configs, rc)
		replace.Resources = append(replace.Resources, r)
	}
	result := h.roundTrip(replace).(*kmsg.AlterConfigsResponse).Resources
	if len(result) != 2 {
		t.Fatalf("got %d results, want 2", len(result))
	}
	wantCode(t, "replace", result[0].ErrorCode, errcode.OK)
	wantCode(t, "duplicate resource", result[1].ErrorCode, errcode.InvalidRequest)
	has("map[max.message.bytes:5000]")
}

// alterTopicDefault sets a cluster-wide topic default, or deletes it if value is nil, and returns the error code.
func alterTopicDefault(h *brokerHarness, name string, value *string, validateOnly bool) int16 {
	change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: value}
	if value == nil {
		change.Op = kmsg.IncrementalAlterConfigOpDelete
	}
	req := withVersion(kmsg.NewPtrIncrementalAlterConfigsRequest(), 1)
	req.ValidateOnly = validateOnly
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{change},
	}}
	return h.roundTrip(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode
}

func TestTopicDefaultsRequireClusterPermission(t *testing.T) {
	h := newBrokerHarness(t, nil) // the caller has every permission in its tenant
	wantCode(t, "set", alterTopicDefault(h, "log.retention.ms", new("1"), false), errcode.UnauthorizedCluster)
}

func TestDeletingAnUnsetClusterWideConfigSucceeds(t *testing.T) {
	h := newBrokerHarness(t, func(o *Options) { o.Anonymous.ManagesCluster = true })
	for _, name := range []string{"log.retention.ms", "log.cleaner.threads", leaderRateConfig} {
		wantCode(t, name, alterTopicDefault(h, name, nil, false), errcode.OK)
	}
	code := alterTopicDefault(newBrokerHarness(t, nil), "log.cleaner.threads", nil, false)
	wantCode(t, "without permission", code, errcode.UnauthorizedCluster)
}

func TestDefaultThrottleIsRejectedWithItsReplacement(t *testing.T) {
	h := newBrokerHarness(t, func(o *Options) { o.Anonymous.ManagesCluster = true })
	for _, name := range []string{leaderRateConfig, followerRateConfig} {
		req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeBroker,
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: new("1000")}},
		}}}
		got := h.roundTrip(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
		wantCode(t, name, got.ErrorCode, errcode.InvalidRequest)
		if got.ErrorMessage == nil || *got.ErrorMessage != errDefaultThrottle.Error() {
			t.Errorf("%s: got %v", name, got.ErrorMessage)
		}
	}
}

func TestEveryTopicDefaultCanBeSetAndDeleted(t *testing.T) {
	h := newBrokerHarness(t, func(o *Options) { o.Anonymous.ManagesCluster = true })
	h.roundTrip(newCreateTopicsRequest(7, topicSpec{name: "t", partitions: 1, factor: 1}))
	const topic, node = kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeBroker
	const dynamic, builtIn = kmsg.ConfigSourceDynamicDefaultBrokerConfig, kmsg.ConfigSourceDefaultConfig
	check := func(kind kmsg.ConfigResourceType, resource, name, value string, source kmsg.ConfigSource) {
		t.Helper()
		if c := describeConfigs(t, h, 4, kind, resource, true, name).Configs[0]; *c.Value != value || c.Source != source {
			t.Errorf("%s is %s from %v, want %s from %v", name, *c.Value, c.Source, value, source)
		}
	}
	for _, d := range kafkaconfig.TopicConfigs() {
		for _, s := range d.Synonyms {
			value, effective := d.Default, d.Default
			if s.UnitMs != 0 {
				value, effective = "2", fmt.Sprint(2*s.UnitMs)
			}
			wantCode(t, s.Name, alterTopicDefault(h, s.Name, &value, false), errcode.OK)
			wantCode(t, s.Name, alterTopicDefault(h, s.Name, new("invalid"), false), errcode.InvalidRequest)
			wantCode(t, s.Name, alterTopicDefault(h, s.Name, nil, true), errcode.OK)
			check(node, "", s.Name, value, dynamic)
			check(node, fmt.Sprint(h.self), d.Synonyms[0].Name, effective, dynamic)
			check(node, fmt.Sprint(h.self), s.Name, value, dynamic)
			check(topic, "t", d.Name, effective, dynamic)
			wantCode(t, s.Name, alterTopicDefault(h, s.Name, nil, false), errcode.OK)
			check(topic, "t", d.Name, d.Default, builtIn)
		}
	}
	wantCode(t, "static config", alterTopicDefault(h, "log.dirs", new("/"), false), errcode.InvalidRequest)
}

func TestClearingAReplicationThrottleSucceeds(t *testing.T) {
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "leader.replication.throttled.rate", Op: kmsg.IncrementalAlterConfigOpDelete},
		},
	}}}
	resp := newBrokerHarness(t, nil).roundTrip(req).(*kmsg.IncrementalAlterConfigsResponse)
	if code := resp.Resources[0].ErrorCode; code != 0 {
		t.Errorf("error code %d", code)
	}
}
