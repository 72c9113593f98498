package kafkaproto

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// topicSpec describes one topic of a CreateTopics request.
type topicSpec struct {
	name       string
	partitions int32
	factor     int16
	replicas   map[int32][]int32
	configs    map[string]string
	nullConfig bool
}

func newCreateTopicsRequest(version int16, list ...topicSpec) *kmsg.CreateTopicsRequest {
	req := withVersion(kmsg.NewPtrCreateTopicsRequest(), version)
	req.TimeoutMillis = 5000
	for _, w := range list {
		rt := kmsg.NewCreateTopicsRequestTopic()
		rt.Topic, rt.NumPartitions, rt.ReplicationFactor = w.name, w.partitions, w.factor
		for p, replicas := range w.replicas {
			a := kmsg.NewCreateTopicsRequestTopicReplicaAssignment()
			a.Partition, a.Replicas = p, replicas
			rt.ReplicaAssignment = append(rt.ReplicaAssignment, a)
		}
		for name, value := range w.configs {
			cfg := kmsg.NewCreateTopicsRequestTopicConfig()
			cfg.Name, cfg.Value = name, &value
			rt.Configs = append(rt.Configs, cfg)
		}
		if w.nullConfig {
			cfg := kmsg.NewCreateTopicsRequestTopicConfig()
			cfg.Name = "retention.ms"
			rt.Configs = append(rt.Configs, cfg)
		}
		req.Topics = append(req.Topics, rt)
	}
	return req
}

func TestCreateTopicsValidatesEachTopic(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(1, "existing")
	list := []topicSpec{
		{name: "counted", partitions: 3, factor: 1},
		{name: "defaults", partitions: -1, factor: -1},
		{name: "ns.assigned", partitions: -1, factor: -1, replicas: map[int32][]int32{1: {h.self}, 0: {h.self}}},
		{
			name: "configured", partitions: 1, factor: 1,
			configs: map[string]string{"retention.ms": "1000", "cleanup.policy": "compact,delete"},
		},
		{name: "existing", partitions: 1, factor: 1},
		{name: "a b", partitions: 1, factor: 1},
		{name: "__transaction_state", partitions: 1, factor: 1},
		{name: "__cluster_metadata", partitions: 1, factor: 1},
		{name: "bad.config", partitions: 1, factor: 1, configs: map[string]string{"no.such": "1"}},
		{name: "bad.value", partitions: 1, factor: 1, configs: map[string]string{"retention.ms": "soon"}},
		{name: "null.config", partitions: 1, factor: 1, nullConfig: true},
		{name: "none", partitions: 0, factor: 1},
		{name: "negative", partitions: -2, factor: 1},
		{name: "no.replica", partitions: 1, factor: 0},
		{name: "three", partitions: 1, factor: 3},
		{name: "both", partitions: 2, factor: 1, replicas: map[int32][]int32{0: {h.self}}},
		{name: "gap", partitions: -1, factor: -1, replicas: map[int32][]int32{0: {h.self}, 2: {h.self}}},
		{name: "unknown-broker", partitions: -1, factor: -1, replicas: map[int32][]int32{0: {77}}},
		{name: "duplicate", partitions: 1, factor: 1},
		{name: "duplicate", partitions: 2, factor: 1},
	}
	want := []struct {
		name       string
		kind       errcode.Kind
		partitions int32
	}{
		{"counted", errcode.OK, 3},
		{"defaults", errcode.OK, 2},
		{"ns.assigned", errcode.OK, 2},
		{"configured", errcode.OK, 1},
		{"existing", errcode.TopicExists, -1},
		{"a b", errcode.InvalidTopic, -1},
		{"__transaction_state", errcode.InvalidTopic, -1},
		{"__cluster_metadata", errcode.InvalidRequest, -1},
		{"bad.config", errcode.InvalidConfig, -1},
		{"bad.value", errcode.InvalidConfig, -1},
		{"null.config", errcode.InvalidConfig, -1},
		{"none", errcode.InvalidPartitions, -1},
		{"negative", errcode.InvalidPartitions, -1},
		{"no.replica", errcode.InvalidReplicationFactor, -1},
		{"three", errcode.InvalidReplicationFactor, -1},
		{"both", errcode.InvalidRequest, -1},
		{"gap", errcode.InvalidReplicaAssignment, -1},
		{"unknown-broker", errcode.InvalidReplicaAssignment, -1},
		{"duplicate", errcode.InvalidRequest, -1},
	}
	check := func(resp *kmsg.CreateTopicsResponse, created bool) {
		t.Helper()
		if len(resp.Topics) != len(want) {
			t.Fatalf("got %d topics, want %d", len(resp.Topics), len(want))
		}
		for i, w := range want {
			got := resp.Topics[i]
			wantCode(t, w.name, got.ErrorCode, w.kind)
			switch {
			case got.Topic != w.name:
				t.Errorf("result %d is for %s, want %s", i, got.Topic, w.name)
			case w.kind != errcode.OK && orEmpty(got.ErrorMessage) == "":
				t.Errorf("%s: no message", w.name)
			case w.kind == errcode.OK && got.ErrorMessage != nil:
				t.Errorf("%s: message %q", w.name, *got.ErrorMessage)
			case got.NumPartitions != w.partitions || (got.ReplicationFactor == 1) != (w.kind == errcode.OK):
				t.Errorf("%s: %d partitions, factor %d", w.name, got.NumPartitions, got.ReplicationFactor)
			case ids.TopicID(got.TopicID).IsZero() == (created && w.kind == errcode.OK):
				t.Errorf("%s: topic id %x", w.name, got.TopicID)
			case w.kind == errcode.OK && len(got.Configs) != len(kafkaconfig.TopicConfigs()):
				t.Errorf("%s: got %d configs, want all", w.name, len(got.Configs))
			}
		}
	}
	dry := newCreateTopicsRequest(7, list...)
	dry.ValidateOnly = true
	check(h.roundTrip(dry).(*kmsg.CreateTopicsResponse), false)
	if n := h.b.Image().TopicCount(); n != 1 {
		t.Errorf("%d topics exist after validate_only, want 1", n)
	}
	created := h.roundTrip(newCreateTopicsRequest(7, list...)).(*kmsg.CreateTopicsResponse)
	check(created, true)
	for _, cfg := range created.Topics[3].Configs {
		if cfg.Name == "retention.ms" && (orEmpty(cfg.Value) != "1000" ||
			cfg.Source != int8(kmsg.ConfigSourceDynamicTopicConfig)) {
			t.Errorf("retention.ms = %s with source %d, want the topic override 1000", orEmpty(cfg.Value), cfg.Source)
		}
	}
	for _, name := range []string{"counted", "defaults", "ns.assigned", "configured"} {
		if h.findTopic(name) == nil {
			t.Errorf("%s does not exist after successful creation", name)
		}
	}
	if h.findTopic("duplicate") != nil {
		t.Error("a duplicate topic was created")
	}
	if n := counterValue(t, h.srv.metrics.topicsCreated); n != 0 {
		t.Errorf("auto-created topics metric = %v, want 0", n)
	}
}

func TestCreateTopicsOldVersions(t *testing.T) {
	h := newBrokerHarness(t, nil)
	for v := int16(0); v <= 7; v++ {
		name := fmt.Sprint("v", v)
		resp := h.roundTrip(newCreateTopicsRequest(v, topicSpec{
			name: name, partitions: 1, factor: 1,
		})).(*kmsg.CreateTopicsResponse)
		if len(resp.Topics) != 1 || resp.Topics[0].ErrorCode != 0 || h.findTopic(name) == nil {
			t.Errorf("version %d: %+v", v, resp)
		}
	}
}

func TestCreateTopicsErrorMessagesIncludeCause(t *testing.T) {
	h := newBrokerHarness(t, nil)
	for want, w := range map[string]topicSpec{
		"no.such":  {name: "x", partitions: 1, factor: 1, configs: map[string]string{"no.such": "1"}},
		"brokers":  {name: "x", partitions: 1, factor: 3},
		"internal": {name: "__transaction_state", partitions: 1, factor: 1},
	} {
		resp := h.roundTrip(newCreateTopicsRequest(7, w)).(*kmsg.CreateTopicsResponse)
		if m := orEmpty(resp.Topics[0].ErrorMessage); !strings.Contains(m, want) {
			t.Errorf("message %q does not contain %q", m, want)
		}
	}
}
