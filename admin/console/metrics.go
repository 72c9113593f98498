package console

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Values of the "reason" label of the rejected-requests metric.
const (
	rejectHost      = "host"
	rejectCrossSite = "cross_site"
	rejectSignIn    = "sign_in"
	rejectLimit     = "limit"
)

type metrics struct {
	sessions, streams prometheus.Gauge
	rejected          *prometheus.CounterVec
	readBytes         prometheus.Counter
}

func newMetrics(r prometheus.Registerer) *metrics {
	f := promauto.With(r)
	m := &metrics{
		sessions: f.NewGauge(prometheus.GaugeOpts{Name: "felix_console_sessions", Help: "Console sessions."}),
		streams: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_console_event_streams", Help: "Live tails, searches and watches that are running in the console.",
		}),
		rejected: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_console_rejected_total", Help: "Rejected console requests, by reason.",
		}, []string{"reason"}),
		readBytes: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_console_read_bytes_total", Help: "Bytes of record batches that the console has fetched.",
		}),
	}
	for _, reason := range []string{rejectHost, rejectCrossSite, rejectSignIn, rejectLimit} {
		m.rejected.WithLabelValues(reason)
	}
	return m
}
