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
	g             *group
	oldest        ids.Offset
	oldestMs      int64 // the timestamp of its record, or 0
	due           dueCandidates
	needed        ids.Offset // see group.firstNeeded
	kept          keptRecords
	keptLimit     int64 // see metadata.Topic.KeptJobBytes
	limitedBySize bool  // the jobs are close to retention.bytes
	removedMs     int64
	copyProblem   error
	pause         string // see group.pauseWarning
	scanStopped   bool   // blocked jobs have used up their memory
}

func (g *group) status() status {
	b, nowMs := g.m.bounds(), g.m.s.nowMs()
	s := status{g: g, oldest: min(max(g.next, b.Start), g.waiting.first(0)), removedMs: g.removed.lastMs, Info: Info{
		Position: g.position(), HighWatermark: b.HighWatermark, InFlight: g.inFlight(), DeadLetters: g.dead.Len(),
		Lag: g.lag(), Removed: g.removed.count,
	}}
	s.due = g.dueCandidates(b.Start)
	s.oldest = min(s.oldest, s.due.tracked)
	for _, w := range g.waiting.from(0) {
		if w.dueMs > nowMs {
			s.Waiting++
		}
	}
	s.Ready = len(g.ready) + g.waiting.count - s.Waiting
	s.needed = g.firstNeeded()
	g.addOrder(&s)
	s.pause = cmp.Or(g.source.warning(nowMs), g.pauseWarning(nowMs))
	s.Uncopied, s.copyProblem = g.copier.backlog()
	return s
}

// complete sets the fields that depend on the stream, and returns the Info.
func (s *status) complete(ctx context.Context) Info {
	if s.Lag > 0 {
		s.readOldestDue(ctx)
		s.readOldest(ctx)
		s.measureRetention()
	}
	if s.g != nil {
		s.measureKept()
		s.Warnings = s.warnings(s.g.m.s.nowMs())
		// This lasts as long as the topic's setting, so it is not among the node's warnings.
		if t := s.g.m.s.opts.Image().TopicByID(s.g.m.topic.ID); t != nil && t.Config.CleanupCompact {
			s.Warnings = append(s.Warnings, compactionWarning)
		}
	}
	return s.Info
}

// add includes another shard of the same queue in the fields that metrics and warnings use.
func (s *status) add(o *status) {
	s.Add(o.Counts)
	s.Uncopied += o.Uncopied
	s.scanStopped, s.limitedBySize = s.scanStopped || o.scanStopped, s.limitedBySize || o.limitedBySize
	s.RetentionPercent, s.removedMs = max(s.RetentionPercent, o.RetentionPercent), max(s.removedMs, o.removedMs)
	s.copyProblem, s.keptLimit = cmp.Or(s.copyProblem, o.copyProblem), o.keptLimit
	s.pause = cmp.Or(s.pause, o.pause)
	s.kept.add(o.kept)
}

type offsetTime struct {
	offset ids.Offset
	unixMs int64
}

// readOldest sets oldestMs. It uses the batch's timestamp, and so need not decompress it.
func (s *status) readOldest(ctx context.Context) {
	const readBytes = 4 << 10 // enough to pass a few transaction markers
	if known := s.g.oldest.Load(); known != nil && known.offset == s.oldest {
		s.oldestMs = known.unixMs
		return
	}
	const maxReads = 3
	reader := s.g.m.stream.Term().Reader(replica.ReadOptions{NoWait: true})
	for from, reads := s.oldest, 0; s.oldestMs == 0 && reads < maxReads && ctx.Err() == nil; reads++ {
		chunks, _, _ := reader.ReadCommitted(ctx, from, readBytes, true, nil) // after an error the time is unknown
		for _, c := range chunks {
			for h, _, rest, err := recordbatch.Next(c.Data); err == nil; h, _, rest, err = recordbatch.Next(rest) {
				from = ids.Offset(h.NextOffset())
				if s.oldestMs == 0 && !h.IsControl() && h.RecordCount > 0 {
					s.oldestMs = max(h.MaxTimestamp, 0)
				}
			}
			c.Ref.Release()
		}
	}
	if s.oldestMs != 0 {
		s.g.oldest.Store(&offsetTime{s.oldest, s.oldestMs})
	}
}

const (
	// maxReportedQueues limits the queues that have metrics of their own on one node.
	maxReportedQueues = 1000
	// scrapeReadTime limits the time that one scrape spends on reading timestamps.
	scrapeReadTime = 500 * time.Millisecond
)

// collector reports each queue at scrape time, summed over the shards that this node leads.
type collector struct {
	s *Service

	gauges   map[*prometheus.Desc]func(*status) float64
	counters map[*prometheus.Desc]func(*activity) int64
	omitted  *prometheus.Desc
}

func newCollector(s *Service) *collector {
	c := &collector{s: s, gauges: map[*prometheus.Desc]func(*status) float64{}}
	gauge := func(name, help string, value func(*status) float64) {
		c.gauges[prometheus.NewDesc(name, help, []string{"tenant", "topic", "group"}, nil)] = value
	}
	gauge("felix_queue_lag", "Unfinished records of a queue, in the shards that this node leads.",
		func(q *status) float64 { return float64(q.Lag) })
	gauge("felix_queue_due_jobs",
		"Jobs of a queue that are due and unfinished, including claimed ones. A delayed or blocked job counts until a "+
			"poll reaches it. Sum over the nodes to scale workers.",
		func(q *status) float64 { return float64(q.Due()) })
	gauge("felix_queue_blocked_jobs", "Jobs of an ordered queue that wait for an earlier job of their key.",
		func(q *status) float64 { return float64(q.Blocked) })
	gauge("felix_queue_in_flight", "Jobs of a queue that are claimed.",
		func(q *status) float64 { return float64(q.InFlight) })
	gauge("felix_queue_waiting", "Delayed jobs of a queue that are not due. The lag includes them.",
		func(q *status) float64 { return float64(q.Waiting) })
	gauge("felix_queue_dead_letters", "Dead letters of a queue.",
		func(q *status) float64 { return float64(q.DeadLetters) })
	gauge("felix_queue_dead_letters_uncopied", "Dead letters that have yet to reach the queue's dead-letter topic.",
		func(q *status) float64 { return float64(q.Uncopied) })
	gauge("felix_queue_removed_jobs", "Unfinished jobs of a queue that retention, compaction or a trim has deleted. "+
		"Jobs that compaction deleted before a poll reached them are not counted.",
		func(q *status) float64 { return float64(q.Removed) })
	gauge("felix_queue_retention_used_ratio",
		"Part of the retention time or size that a queue's unfinished jobs need. From 1 on, they can be deleted, "+
			"unless felix.retention.jobs.bytes keeps them.",
		func(q *status) float64 { return float64(q.RetentionPercent) / 100 })
	gauge("felix_queue_kept_bytes", "Bytes of expired records that are kept because a queue has not finished their jobs.",
		func(q *status) float64 { return float64(q.kept.bytes) })
	gauge("felix_queue_oldest_job_age_seconds",
		"Time since a queue's oldest unfinished job became due, or 0 if none is due.", func(q *status) float64 {
			now := s.nowMs()
			return float64(max(now-cmp.Or(q.OldestUnixMs, now), 0) / 1000)
		})
	c.counters = map[*prometheus.Desc]func(*activity) int64{}
	counter := func(name, help string, value func(*activity) int64) {
		c.counters[prometheus.NewDesc(name, help, []string{"tenant", "topic", "group"}, nil)] = value
	}
	counter("felix_queue_deliveries_total", "Jobs of a queue that were delivered, including retries.",
		func(a *activity) int64 { return a.delivered.Load() })
	counter("felix_queue_acks_total", "Jobs of a queue that were finished by an acknowledgement.",
		func(a *activity) int64 { return a.acked.Load() })
	counter("felix_queue_failures_total", "Attempts in a queue that ended with a nack, a rejection or an expired claim.",
		func(a *activity) int64 { return a.failed.Load() })
	counter("felix_queue_dead_lettered_total", "Jobs of a queue that became dead letters.",
		func(a *activity) int64 { return a.deadLettered.Load() })
	c.omitted = prometheus.NewDesc("felix_queue_metrics_omitted",
		"Queues without metrics of their own. A node reports the 1,000 with the most lag and dead letters.", nil, nil)
	return c
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.omitted
	for desc := range c.gauges {
		ch <- desc
	}
	for desc := range c.counters {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	samples := c.s.sample(context.Background())
	reported := min(len(samples), maxReportedQueues)
	ch <- prometheus.MustNewConstMetric(c.omitted, prometheus.GaugeValue, float64(len(samples)-reported))
	for _, q := range samples[:reported] {
		for desc, value := range c.gauges {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value(&q.status), q.labels[:]...)
		}
		for desc, value := range c.counters {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(value(q.activity)), q.labels[:]...)
		}
	}
}

// queueSample is the sum of a queue's shards on this node.
type queueSample struct {
	status
	activity *activity
	labels   [3]string // tenant, topic and group
}

// sample returns the loaded queues, starting with those that most need attention.
func (s *Service) sample(ctx context.Context) []*queueSample {
	var shards []status
	s.shards.EachLoaded(func(m *machine, _ *projection.Tx) {
		m.trimJobs()
		for _, g := range m.groups {
			shards = append(shards, g.status())
		}
	})
	ctx, cancel := context.WithTimeout(ctx, scrapeReadTime)
	defer cancel()
	queues := map[[3]string]*queueSample{}
	for i := range shards {
		g := shards[i].g
		// A label that is not UTF-8 would fail the scrape.
		labels := [3]string{g.m.topic.Tenant, g.m.topic.FullName(), strings.ToValidUTF8(g.name, "?")}
		if queues[labels] == nil {
			queues[labels] = &queueSample{activity: g.activity, labels: labels}
		}
		shards[i].complete(ctx)
		queues[labels].add(&shards[i])
	}
	return slices.SortedFunc(maps.Values(queues), func(a, b *queueSample) int {
		return cmp.Or(cmp.Compare(b.Lag+int64(b.DeadLetters), a.Lag+int64(a.DeadLetters)),
			slices.Compare(a.labels[:], b.labels[:]))
	})
}
