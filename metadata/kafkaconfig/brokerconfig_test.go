package kafkaconfig

import (
	"maps"
	"math"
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

func TestRetentionIsReportedInHours(t *testing.T) {
	for ms, want := range map[int64]string{-1: "-1", 1000: "1", 3_600_000: "1", 5_400_000: "2", math.MaxInt64: "2147483647"} {
		def := DefaultTopicConfig()
		def.RetentionMs = ms
		list := BrokerConfigs(nil, def)
		i := slices.IndexFunc(list, func(c BrokerConfig) bool { return c.Name == "log.retention.hours" })
		if i < 0 {
			t.Fatal("log.retention.hours is missing")
		}
		if got := list[i]; got.Value != want || got.Type != TypeInt {
			t.Errorf("%d ms: got %+v, want the integer %s", ms, got, want)
		}
	}
}
