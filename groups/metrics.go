package groups

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/internal/errcode"
)

type metrics struct {
	rebalances                    prometheus.Counter
	assignments, memberTimeouts   prometheus.Counter
	disconnects, creationFailures prometheus.Counter
	commits                       *prometheus.CounterVec
	committed                     prometheus.Counter
	offsetsExpired                prometheus.Counter
	writeFailures, loadFailures   prometheus.Counter
	loadSeconds                   prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer, c *Coordinator) *metrics {
	f := promauto.With(reg)
	m := &metrics{
		rebalances: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_kafka_group_rebalances_total",
			Help: "Completed rebalances of Kafka groups.",
		}),
		assignments: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_kafka_group_target_assignments_total",
			Help: "Target assignments computed for Kafka groups that use the consumer or Streams protocol.",
		}),
		memberTimeouts: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_kafka_group_member_timeouts_total",
			Help: "Members removed from Kafka groups of any type by a session or rebalance timeout.",
		}),
		disconnects: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_kafka_group_member_disconnects_total",
			Help: "Members of Streams groups that timed out early, because they had closed their connection.",
		}),
		creationFailures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_kafka_group_topic_creation_failures_total",
			Help: "Failed attempts to create the internal topics of a Streams group. See felixctl group describe.",
		}),
		commits: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_kafka_offset_commits_total",
			Help: "Kafka offset commit requests, by result.",
		}, []string{"error"}),
		offsetsExpired: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_kafka_offsets_expired_total",
			Help: "Committed offsets that were removed because their retention had passed.",
		}),
		writeFailures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_kafka_group_write_failures_total",
			Help: "Failed writes to the internal groups topic.",
		}),
		loadFailures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_kafka_group_load_failures_total",
			Help: "Failed loads of a shard of the internal groups topic.",
		}),
		loadSeconds: f.NewHistogram(prometheus.HistogramOpts{
			Name:    "felix_kafka_group_load_seconds",
			Help:    "Time to load a shard of the internal groups topic.",
			Buckets: []float64{0.001, 0.01, 0.1, 0.5, 1, 5, 30},
		}),
	}
	m.committed = m.commits.WithLabelValues(errcode.OK.String())
	if reg != nil {
		reg.MustRegister(newCollector(c))
	}
	return m
}

// commitDone counts an offset commit request by its result.
func (m *metrics) commitDone(err error) {
	if err == nil {
		m.committed.Inc()
		return
	}
	m.commits.WithLabelValues(errcode.Of(err).String()).Inc()
}

// loadDone records the result of loading a shard.
func (m *metrics) loadDone(took time.Duration, err error) {
	if err != nil {
		m.loadFailures.Inc()
		return
	}
	m.loadSeconds.Observe(took.Seconds())
}
