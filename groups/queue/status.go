package queue

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// status is a group's Info before the oldest job's timestamp has been read, which must happen without the lock.
type status struct {
	Info
	g      *group
	oldest ids.Offset
}

func (g *group) status() status {
	s := status{Info: g.info(), g: g, oldest: max(g.next, g.m.bounds().Start)}
	for offset := range g.jobs {
		s.oldest = min(s.oldest, offset)
	}
	return s
}

type offsetTime struct {
	offset ids.Offset
	unixMs int64
}

// complete returns the Info with OldestUnixMs. It uses the batch's timestamp, and so need not decompress it.
func (s status) complete(ctx context.Context) Info {
	const readBytes = 4 << 10 // enough to pass a few transaction markers
	if s.Lag == 0 {
		return s.Info
	}
	if known := s.g.oldest.Load(); known != nil && known.offset == s.oldest {
		s.OldestUnixMs = known.unixMs
		return s.Info
	}
	const maxReads = 3
	reader := s.g.m.stream.Term().Reader(replica.ReadOptions{})
	for from, reads := s.oldest, 0; s.OldestUnixMs == 0 && reads < maxReads && ctx.Err() == nil; reads++ {
		chunks, _, _ := reader.ReadCommitted(ctx, from, readBytes, true, nil) // after an error the time is unknown
		for _, c := range chunks {
			for h, _, rest, err := recordbatch.Next(c.Data); err == nil; h, _, rest, err = recordbatch.Next(rest) {
				from = ids.Offset(h.NextOffset())
				if s.OldestUnixMs == 0 && !h.IsControl() && h.RecordCount > 0 {
					s.OldestUnixMs = max(h.MaxTimestamp, 0)
				}
			}
			c.Ref.Release()
		}
	}
	if s.OldestUnixMs != 0 {
		s.g.oldest.Store(&offsetTime{s.oldest, s.OldestUnixMs})
	}
	return s.Info
}

const (
	// maxReportedQueues limits the queues that have metrics of their own on one node.
	maxReportedQueues = 1000
	// scrapeReadTime limits the time that one scrape spends on reading timestamps.
	scrapeReadTime = time.Second
)

// collector reports each queue at scrape time, summed over the shards that this node leads.
type collector struct {
	s *Service

	lag, inFlight, deadLetters, age, omitted *prometheus.Desc
}

func newCollector(s *Service) *collector {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"tenant", "topic", "group"}, nil)
	}
	return &collector{
		s:           s,
		lag:         desc("felix_queue_lag", "Unfinished records of a queue, in the shards that this node leads."),
		inFlight:    desc("felix_queue_in_flight", "Jobs of a queue that are claimed or delayed."),
		deadLetters: desc("felix_queue_dead_letters", "Dead letters of a queue."),
		age: desc("felix_queue_oldest_job_age_seconds",
			"Age of a queue's oldest unfinished record by its timestamp, or 0 if there is none."),
		omitted: prometheus.NewDesc("felix_queue_metrics_omitted",
			"Queues without metrics of their own. A node reports the 1,000 with the most lag and dead letters.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.lag, c.inFlight, c.deadLetters, c.age, c.omitted} {
		ch <- d
	}
}

type queueSample struct {
	labels                     [3]string
	lag, inFlight, deadLetters int64
	shards                     []status
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	samples := c.sample()
	reported := min(len(samples), maxReportedQueues)
	ch <- prometheus.MustNewConstMetric(c.omitted, prometheus.GaugeValue, float64(len(samples)-reported))
	ctx, cancel := context.WithTimeout(context.Background(), scrapeReadTime)
	defer cancel()
	now := c.s.opts.Now().UnixMilli()
	for _, q := range samples[:reported] {
		oldest := now
		for _, s := range q.shards {
			oldest = min(oldest, cmp.Or(s.complete(ctx).OldestUnixMs, now))
		}
		for desc, value := range map[*prometheus.Desc]int64{
			c.lag: q.lag, c.inFlight: q.inFlight, c.deadLetters: q.deadLetters, c.age: (now - oldest) / 1000,
		} {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), q.labels[:]...)
		}
	}
}

// sample returns the loaded queues, starting with those that most need attention.
func (c *collector) sample() []*queueSample {
	queues := map[[3]string]*queueSample{}
	c.s.shards.EachLoaded(func(m *machine, _ *projection.Tx) {
		for name, g := range m.groups {
			// A label that is not UTF-8 would fail the scrape.
			labels := [3]string{m.topic.Tenant, m.topic.FullName(), strings.ToValidUTF8(name, "?")}
			q, s := cmp.Or(queues[labels], &queueSample{labels: labels}), g.status()
			q.lag += s.Lag
			q.inFlight += int64(s.InFlight)
			q.deadLetters += int64(s.DeadLetters)
			q.shards, queues[labels] = append(q.shards, s), q
		}
	})
	return slices.SortedFunc(maps.Values(queues), func(a, b *queueSample) int {
		return cmp.Or(cmp.Compare(b.lag+b.deadLetters, a.lag+a.deadLetters), slices.Compare(a.labels[:], b.labels[:]))
	})
}
