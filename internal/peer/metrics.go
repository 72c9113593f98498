package peer

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	connections, requests    prometheus.Gauge
	received                 prometheus.Counter
	rejections, dialFailures *prometheus.CounterVec
}

func newMetrics(r prometheus.Registerer) *metrics {
	f := promauto.With(r)
	m := &metrics{
		connections: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_peer_connections", Help: "Established connections to and from other nodes.",
		}),
		requests: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_peer_requests_in_flight", Help: "Requests from other nodes that are being handled.",
		}),
		received: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_peer_requests_total", Help: "Requests received from other nodes, except replication and pings.",
		}),
		rejections: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_peer_rejected_connections_total", Help: "Connections to the peer listener that were rejected.",
		}, []string{"reason"}),
		dialFailures: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_peer_dial_failures_total", Help: "Failed attempts to connect to another node.",
		}, []string{"reason"}),
	}
	for _, counter := range []*prometheus.CounterVec{m.rejections, m.dialFailures} {
		counter.WithLabelValues(reasonNetwork)
		for reason := range reasons {
			counter.WithLabelValues(reason)
		}
	}
	m.dialFailures.WithLabelValues(reasonLookup)
	return m
}
