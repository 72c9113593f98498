package transport

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/internal/ids"
)

// Metrics holds a Transport's metrics.
type Metrics struct {
	sentMessages, sentBytes, receivedBytes, rejected, stalls, suspicions prometheus.Counter

	connections *prometheus.GaugeVec
	busy        *prometheus.CounterVec
	suspects    prometheus.Gauge
}

// NewMetrics creates the metrics and registers them if reg is not nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: "felix_broker_replication_" + name, Help: help})
	}
	return &Metrics{
		sentMessages:  counter("sent_messages_total", "Replication messages sent, excluding pings."),
		sentBytes:     counter("sent_bytes_total", "Bytes of record batches and producer snapshots sent to other brokers."),
		receivedBytes: counter("received_bytes_total", "Bytes of record batches and producer snapshots received."),
		rejected: counter("rejected_connections_total",
			"Replication connections closed because of a malformed message or a replaced process."),
		stalls: counter("stalled_connections_total",
			"Reconnections to a broker because one connection was silent or could not be opened."),
		connections: f.NewGaugeVec(prometheus.GaugeOpts{
			Name: "felix_broker_replication_connections", Help: "Open connections for live replication with a broker.",
		}, []string{"peer"}),
		busy: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_broker_replication_busy_seconds_total",
			Help: "Time that a connection's receiver, sender or notifier had work, including waits for the disk and the " +
				"network. A rate near 1 means that it limits replication.",
		}, []string{"peer", "connection", "role"}),
		suspicions: counter("suspicions_total", "Times that another broker stopped responding to pings."),
		suspects: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_broker_replication_unreachable_peers", Help: "Brokers that do not respond to this node's pings.",
		}),
	}
}

func (m *Metrics) setConnections(peer ids.NodeID, n int) {
	m.connections.WithLabelValues(string(peer)).Set(float64(n))
}

// forget deletes the series of a peer.
func (m *Metrics) forget(peer ids.NodeID) {
	m.connections.DeleteLabelValues(string(peer))
	m.busy.DeletePartialMatch(prometheus.Labels{"peer": string(peer)})
}

// busyTimer adds the time between start and stop to a counter. It is safe for concurrent use.
type busyTimer struct {
	seconds prometheus.Counter

	mu    sync.Mutex
	since time.Time // zero while stopped
}

func (t *busyTimer) start() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.since = time.Now()
}

func (t *busyTimer) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.since.IsZero() {
		t.seconds.Add(time.Since(t.since).Seconds())
		t.since = time.Time{}
	}
}

// publish adds the time so far. Without it, a goroutine that never runs out of work would appear idle.
func (t *busyTimer) publish() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.since.IsZero() {
		now := time.Now()
		t.seconds.Add(now.Sub(t.since).Seconds())
		t.since = now
	}
}
