package liveness

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/metadata"
)

const stateUnreachable = "unreachable"

// stateOf returns the node's lifecycle, or stateUnreachable for a live node that is not available.
func stateOf(n metadata.Node) string {
	if n.Lifecycle() == metadata.LifecycleLive && n.Unreachable {
		return stateUnreachable
	}
	return n.Lifecycle()
}

// Metrics holds the metrics of the cluster's health and of this node's lease.
type Metrics struct {
	lease             atomic.Pointer[Lease] // nil if the node needs no lease
	heartbeats        prometheus.Counter
	heartbeatFailures *prometheus.CounterVec
	transitions       *prometheus.CounterVec
	updateFailures    prometheus.Counter
	moves             moveMetrics
}

// NewMetrics registers the metrics with reg. The cluster's health is computed from image, once per version.
func NewMetrics(reg prometheus.Registerer, image func() *metadata.Image) *Metrics {
	f := promauto.With(reg)
	m := &Metrics{
		moves: newMoveMetrics(f),
		heartbeats: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_broker_heartbeats_total", Help: "Heartbeats that renewed this node's lease.",
		}),
		heartbeatFailures: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_broker_heartbeat_failures_total",
			Help: "Heartbeats that the controller rejected, or for which it was unavailable.",
		}, []string{"kind"}),
		transitions: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_node_transitions_total",
			Help: "Node failures and recoveries that this node recorded as the controller leader.",
		}, []string{"from", "to"}),
		updateFailures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_node_expiry_failures_total",
			Help: "Liveness changes and failovers that this node failed to commit as the controller leader.",
		}),
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_broker_lease_held", Help: "1 if this node holds its lease or needs none, otherwise 0.",
	}, func() float64 {
		if l := m.lease.Load(); l != nil && !l.Valid() {
			return 0
		}
		return 1
	})
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_broker_heartbeat_age_seconds",
		Help: "Time since this node sent its last accepted heartbeat, or 0 if there was none.",
	}, func() float64 { return m.HeartbeatAge().Seconds() })
	var latest atomic.Pointer[health]
	reg.MustRegister(prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		h, current := latest.Load(), image()
		if h == nil || h.version != current.Version() {
			h = measureHealth(current)
			latest.Store(h)
		}
		for _, metric := range h.metrics {
			ch <- metric
		}
	}))
	return m
}

// HeartbeatAge returns the time since this node sent its last accepted heartbeat, or 0 if there was none.
func (m *Metrics) HeartbeatAge() time.Duration {
	if l := m.lease.Load(); l != nil {
		if g := l.grant.Load(); g != nil {
			return g.sent.elapsed()
		}
	}
	return 0
}

var (
	nodesDesc = prometheus.NewDesc("felix_node_count",
		"Brokers in the cluster that are live, unreachable, draining, down or have left.", []string{"lifecycle"}, nil)
	offlineDesc = prometheus.NewDesc("felix_shards_offline",
		"Shards in the cluster that cannot be served because of unavailable nodes.", nil, nil)
	underReplicatedDesc = prometheus.NewDesc("felix_shards_under_replicated",
		"Shards in the cluster with fewer in-sync replicas than their replication factor.", nil, nil)
	movingDesc = prometheus.NewDesc("felix_shards_reassigning",
		"Shards in the cluster whose replica set is changing.", nil, nil)
)

// health holds the metrics of one version of the metadata.
type health struct {
	version uint64
	metrics []prometheus.Metric
}

// measureHealth scans all shards of the cluster.
func measureHealth(image *metadata.Image) *health {
	h := &health{version: image.Version()}
	nodes := map[string]int{
		metadata.LifecycleLive: 0, metadata.LifecycleDraining: 0, metadata.LifecycleDown: 0, metadata.LifecycleLeft: 0,
		stateUnreachable: 0,
	}
	for _, n := range image.Nodes() {
		if !n.Removed {
			nodes[stateOf(n)]++
		}
	}
	for state, count := range nodes {
		h.metrics = append(h.metrics, prometheus.MustNewConstMetric(nodesDesc, prometheus.GaugeValue, float64(count), state))
	}
	shards := map[*prometheus.Desc]int{offlineDesc: 0, underReplicatedDesc: 0, movingDesc: 0}
	for t := range image.EachTopic {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if image.Offline(t, p) != metadata.Online {
				shards[offlineDesc]++
			}
			if t.Durable && len(image.LiveInSync(p)) < t.ReplicationFactor {
				shards[underReplicatedDesc]++
			}
			if len(p.Target()) > 0 {
				shards[movingDesc]++
			}
		}
	}
	for desc, count := range shards {
		h.metrics = append(h.metrics, prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(count)))
	}
	return h
}

// moveMetrics describes the work of a Mover.
type moveMetrics struct {
	started              *prometheus.CounterVec
	conflicts            prometheus.Counter
	waiting, unplaceable prometheus.Gauge
}

func newMoveMetrics(f promauto.Factory) moveMetrics {
	return moveMetrics{
		started: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_shard_moves_started_total", Help: "Moves that this node planned and started as the controller leader.",
		}, []string{"reason"}),
		conflicts: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_shard_assignment_write_conflicts_total",
			Help: "Planned moves that were rejected because the metadata had changed. They are planned again.",
		}),
		waiting: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_shard_moves_waiting",
			Help: "Planned moves that a limit or a pause keeps from starting. Only the controller leader reports them.",
		}),
		unplaceable: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_shards_unplaceable",
			Help: "Shards that need a new replica for which there is no broker. Only the controller leader reports them.",
		}),
	}
}

func (m moveMetrics) setBacklog(waiting, unplaceable int) {
	m.waiting.Set(float64(waiting))
	m.unplaceable.Set(float64(unplaceable))
}
