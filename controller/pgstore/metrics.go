package pgstore

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	failures, leaderChanges prometheus.Counter
	position                prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer, s *Store) *metrics {
	f := promauto.With(reg)
	flag := func(name, help string, value func() bool) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			if value() {
				return 1
			}
			return 0
		})
	}
	flag("felix_meta_postgres_ready", "1 if this node can write to Postgres and knows the leader.",
		func() bool { return s.Ready() == nil })
	flag("felix_meta_postgres_is_leader", "1 if this node is the metadata log leader.", func() bool {
		l, _ := s.Leadership()
		return l.Local
	})
	return &metrics{
		failures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_meta_postgres_failures_total", Help: "Failed connections, statements and consistency checks.",
		}),
		leaderChanges: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_meta_postgres_leader_changes_total", Help: "Elections seen by this node.",
		}),
		position: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_meta_postgres_applied_position", Help: "Position of the last entry that this node has applied.",
		}),
	}
}
