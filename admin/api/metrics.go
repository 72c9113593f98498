package api

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	rejected  *prometheus.CounterVec
	seconds   *prometheus.HistogramVec
	bootstrap *prometheus.CounterVec
	inFlight  prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	f := promauto.With(reg)
	m := &metrics{
		rejected: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_controlplane_auth_rejected_total",
			Help: "Control API requests that failed authentication or authorization, by reason.",
		}, []string{"reason"}),
		seconds: f.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "felix_controlplane_request_duration_seconds",
			Help:    "Control API request latency, by route and status class.",
			Buckets: []float64{.001, .005, .025, .1, .5, 2.5, 10},
		}, []string{"route", "class"}),
		bootstrap: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_bootstrap_attempts_total", Help: "Requests to the bootstrap listener, by outcome and reason.",
		}, []string{"outcome", "reason"}),
		inFlight: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_controlplane_inflight_requests", Help: "Control API requests in flight.",
		}),
	}
	for _, reason := range []string{rejectMissing, rejectMalformed, rejectInvalid, rejectTenant, rejectForbidden} {
		m.rejected.WithLabelValues(reason)
	}
	m.seconds.WithLabelValues(noRoute, "4xx") // export the metric before the first request
	return m
}

// noRoute is the route label of requests that match no route.
const noRoute = "none"

// observe records a request's latency. route must be a path template or noRoute, to limit label cardinality.
func (m *metrics) observe(route string, status int, elapsed time.Duration) {
	m.seconds.WithLabelValues(route, strconv.Itoa(status/100)+"xx").Observe(elapsed.Seconds())
}
