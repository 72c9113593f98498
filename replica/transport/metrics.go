package transport

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics holds a Transport's metrics.
type Metrics struct {
	sentMessages, sentBytes, receivedBytes, rejected, suspicions prometheus.Counter
	suspects                                                     prometheus.Gauge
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
		suspicions: counter("suspicions_total", "Times that another broker stopped responding to pings."),
		suspects: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_broker_replication_unreachable_peers", Help: "Brokers that do not respond to this node's pings.",
		}),
	}
}
