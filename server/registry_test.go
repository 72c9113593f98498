package server

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/admin/console"
)

func TestActivityIsGatheredWithoutOtherMetrics(t *testing.T) {
	r := newRegistry()
	promauto.With(r).NewCounterVec(prometheus.CounterOpts{Name: "felix_tenant_published_bytes_total"},
		[]string{"tenant"}).WithLabelValues("default").Add(5)
	promauto.With(r).NewCounter(prometheus.CounterOpts{
		Name: "other_total", Help: "A part of felix_tenant_published_bytes_total.",
	})
	families, err := r.activity.Gather()
	if err != nil || len(families) != 1 || console.NewActivity(families).BytesIn != 5 {
		t.Errorf("got %v and %v, want only the published bytes", families, err)
	}
}
