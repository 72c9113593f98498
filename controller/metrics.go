package controller

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/metadata"
)

type metrics struct {
	applied        prometheus.Counter
	proposalErrors prometheus.Counter
	forwarded      prometheus.Counter
	deduplicated   prometheus.Counter
	hashMismatches prometheus.Counter
	version        prometheus.Gauge
	topics         prometheus.Gauge
	partitions     prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	f := promauto.With(reg)
	return &metrics{
		applied: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_controller_commands_applied_total",
			Help: "Metadata log entries applied by this node since startup, including replayed entries.",
		}),
		proposalErrors: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_controller_proposals_failed_total",
			Help: "Metadata proposals from this node that failed or whose outcome is unknown.",
		}),
		forwarded: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_meta_raft_forwarded_proposals_total",
			Help: "Attempts by this node to forward a metadata proposal to the leader.",
		}),
		deduplicated: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_meta_raft_deduplicated_proposals_total",
			Help: "Retried metadata proposals for which this node returned the result of an earlier attempt.",
		}),
		hashMismatches: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_meta_raft_state_mismatches_total",
			Help: "Comparisons in which this node's metadata differed from the leader's at the same version.",
		}),
		version: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_controller_metadata_version",
			Help: "Log position of the last metadata command applied by this node.",
		}),
		topics: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_controller_topics", Help: "Number of topics in the cluster.",
		}),
		partitions: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_controller_partitions", Help: "Number of partitions in the cluster.",
		}),
	}
}

// observe sets the gauges for the image's version, topic count and partition count.
func (m *metrics) observe(image *metadata.Image) {
	m.version.Set(float64(image.Version()))
	m.topics.Set(float64(image.TopicCount()))
	m.partitions.Set(float64(image.PartitionCount()))
}
