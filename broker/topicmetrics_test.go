package broker

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/log"
)

func TestTopicMetricsReportLargestAndBusiestTopics(t *testing.T) {
	f := newFixture(t, log.SyncNone)
	large := f.meta.addTopic(t, "large", 2, nil)
	first, second := f.shard(t, large, 0), f.shard(t, large, 1)
	f.append(t, first, strings.Repeat("x", 1000), "y")
	f.append(t, second, "z")
	f.append(t, f.shard(t, f.meta.addTopic(t, "quiet", 1, nil), 0), "a", "b")
	f.shard(t, f.meta.addTopic(t, "busy", 1, nil), 0).CountDelivered(500)

	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(newTopicCollector(first.b.registry, 2))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			name := strings.TrimPrefix(family.GetName(), "felix_topic_")
			for _, label := range m.GetLabel() {
				name += " " + label.GetValue()
			}
			got[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	for name, want := range map[string]float64{
		"size_bytes t ns.large":              float64(first.SizeBytes() + second.SizeBytes()),
		"published_records_total t ns.large": 3,
		"delivered_bytes_total t ns.busy":    500,
		"metrics_omitted":                    1,
	} {
		if got[name] != want || len(got) != 9 {
			t.Errorf("want %s = %v among 9 series, got %v", name, want, got)
		}
	}
}
