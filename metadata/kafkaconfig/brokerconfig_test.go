package kafkaconfig

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestBrokerConfigs(t *testing.T) {
	def := DefaultTopicConfig()
	def.RetentionMs = 1000
	list := BrokerConfigs(map[string]string{"num.partitions": "3", "no.such": "x"}, def)
	if !slices.IsSortedFunc(list, func(a, b BrokerConfig) int { return strings.Compare(a.Name, b.Name) }) {
		t.Error("not sorted")
	}
	byName := map[string]BrokerConfig{}
	for _, c := range list {
		if _, duplicate := byName[c.Name]; duplicate {
			t.Errorf("%s is listed twice", c.Name)
		}
		byName[c.Name] = c
	}
	for name, want := range map[string]BrokerConfig{
		"num.partitions":            {Value: "3"},
		"log.retention.ms":          {Value: "1000"},
		"log.segment.bytes":         {Value: "268435456", Default: true},
		"auto.create.topics.enable": {Value: "true", Default: true},
		"message.max.bytes":         {Value: "1048588", Default: true},
	} {
		if got := byName[name]; got.Value != want.Value || got.Default != want.Default {
			t.Errorf("%s = %q, default %t, want %q, %t", name, got.Value, got.Default, want.Value, want.Default)
		}
	}
	if slices.Contains(slices.Collect(maps.Keys(byName)), "no.such") {
		t.Error("an unknown name is listed")
	}
}
