package server

import (
	"runtime/debug"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/internal/version"
)

//go:generate go test -count=1 -run ^TestMetricsDocument$ . -rewrite

// Version is the release version, followed by "+" and the commit if that is known.
var Version = version.String()

// metrics holds the node's lifecycle metrics.
type metrics struct {
	catalogFailures prometheus.Counter
	ready           prometheus.Gauge
	drainMillis     prometheus.Gauge
	drainForced     *prometheus.CounterVec
	startSeconds    prometheus.Gauge
}

// Values of the subsystem label of felix_drain_forced_total.
const (
	subsystemKafka      = "kafka"
	subsystemBroker     = "broker"
	subsystemController = "controller"
	subsystemAPI        = "api"
)

func newMetrics(r prometheus.Registerer) *metrics {
	f := promauto.With(r)
	m := &metrics{
		catalogFailures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_storage_catalog_failures_total",
			Help: "Failed attempts to save the copy of the metadata that recovery uses.",
		}),
		ready: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_ready_state", Help: "1 while the node is ready for clients, 0 during startup and shutdown.",
		}),
		drainMillis: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_drain_duration_ms", Help: "Duration of the graceful shutdown in milliseconds.",
		}),
		drainForced: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_drain_forced_total", Help: "Subsystems that were aborted during shutdown. A nonzero value " +
				"means requests were dropped.",
		}, []string{"subsystem"}),
		startSeconds: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_node_start_seconds", Help: "Time from process start until the node was ready.",
		}),
	}
	for _, s := range []string{subsystemKafka, subsystemBroker, subsystemController, subsystemAPI} {
		m.drainForced.WithLabelValues(s)
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_build_info", Help: "Always 1. The labels identify the build.",
		ConstLabels: prometheus.Labels{"version": Version, "go_version": goVersion()},
	}, func() float64 { return 1 })
	return m
}

func goVersion() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.GoVersion
	}
	return "unknown"
}

// gauge returns the value of a registered gauge, or -1 if it does not exist.
func gauge(registry prometheus.Gatherer, name string) float64 {
	families, err := registry.Gather()
	if err != nil {
		return -1
	}
	for _, f := range families {
		if f.GetName() == name && len(f.GetMetric()) == 1 {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return -1
}
