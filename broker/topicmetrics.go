package broker

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/metadata"
)

// maxReportedTopics limits the topics that have metrics of their own on one node.
const maxReportedTopics = 1000

// topicTraffic counts the traffic of a topic's shards on this node. It outlives a shard that moves to another node, so
// that the counters never decrease.
type topicTraffic struct{ recordsIn, bytesIn, bytesOut atomic.Int64 }

func (s *localShard) countPublished(records, bytes int64) {
	s.b.metrics.publishBytes.Add(float64(bytes))
	s.tenant.messages.Add(float64(records))
	s.tenant.bytes.Add(float64(bytes))
	s.traffic.recordsIn.Add(records)
	s.traffic.bytesIn.Add(bytes)
}

// CountDelivered adds bytes that a front end has read for a client to the topic's metrics.
func (s *Shard) CountDelivered(bytes int) { s.traffic.bytesOut.Add(int64(bytes)) }

// topicCollector reports the size and traffic of topics at scrape time.
type topicCollector struct {
	registry *registry
	limit    int

	size, recordsIn, bytesIn, bytesOut, omitted *prometheus.Desc
}

func newTopicCollector(r *registry, limit int) *topicCollector {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"tenant", "topic"}, nil)
	}
	return &topicCollector{
		registry: r, limit: limit,
		size:      desc("felix_topic_size_bytes", "Disk space of the topic's replicas on this node."),
		recordsIn: desc("felix_topic_published_records_total", "Records accepted for the topic over all protocols."),
		bytesIn:   desc("felix_topic_published_bytes_total", "Batch bytes accepted for the topic over all protocols."),
		bytesOut: desc("felix_topic_delivered_bytes_total",
			"Bytes of the topic read by consumers, subscribers and queue workers. Replication is not counted."),
		omitted: prometheus.NewDesc("felix_topic_metrics_omitted",
			"Topics without metrics of their own. A node reports its 500 largest topics and the 500 others with the most "+
				"traffic since it started.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (c *topicCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.size, c.recordsIn, c.bytesIn, c.bytesOut, c.omitted} {
		ch <- d
	}
}

type topicSample struct {
	topic                              *metadata.Topic
	size, recordsIn, bytesIn, bytesOut int64
}

// Collect implements prometheus.Collector.
func (c *topicCollector) Collect(ch chan<- prometheus.Metric) {
	samples := c.sample()
	ch <- prometheus.MustNewConstMetric(c.omitted, prometheus.GaugeValue, float64(max(len(samples)-c.limit, 0)))
	if len(samples) > c.limit {
		// The ID breaks ties, so that every scrape reports the same idle topics.
		slices.SortFunc(samples, func(a, b topicSample) int {
			return cmp.Or(cmp.Compare(b.size, a.size), a.topic.ID.Compare(b.topic.ID))
		})
		slices.SortStableFunc(samples[c.limit/2:], func(a, b topicSample) int {
			return cmp.Compare(b.bytesIn+b.bytesOut, a.bytesIn+a.bytesOut)
		})
		samples = samples[:c.limit]
	}
	for _, s := range samples {
		labels := []string{s.topic.Tenant, s.topic.FullName()}
		ch <- prometheus.MustNewConstMetric(c.size, prometheus.GaugeValue, float64(s.size), labels...)
		ch <- prometheus.MustNewConstMetric(c.recordsIn, prometheus.CounterValue, float64(s.recordsIn), labels...)
		ch <- prometheus.MustNewConstMetric(c.bytesIn, prometheus.CounterValue, float64(s.bytesIn), labels...)
		ch <- prometheus.MustNewConstMetric(c.bytesOut, prometheus.CounterValue, float64(s.bytesOut), labels...)
	}
}

// sample measures each topic that has an open shard.
func (c *topicCollector) sample() (samples []topicSample) {
	// The key is the name, because a deleted topic can briefly coexist with its successor, and two series with the same
	// labels would fail the scrape.
	indexes := map[[3]string]int{}
	for _, s := range c.registry.all() {
		t := s.Topic()
		if t.Internal || s.id != t.Shard(s.id.Partition) {
			continue
		}
		key := [3]string{t.Tenant, t.Namespace, t.Name}
		i, seen := indexes[key]
		if !seen {
			i = len(samples)
			indexes[key] = i
			samples = append(samples, topicSample{
				topic: t, recordsIn: s.traffic.recordsIn.Load(),
				bytesIn: s.traffic.bytesIn.Load(), bytesOut: s.traffic.bytesOut.Load(),
			})
		}
		if s.Durable() {
			samples[i].size += s.log.Bounds().SizeBytes
		}
	}
	return samples
}
