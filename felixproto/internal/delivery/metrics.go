package delivery

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// The first maxTenantLabels tenants get their own metric label. All others share overflowTenant.
const (
	maxTenantLabels = 100
	overflowTenant  = "_overflow"
)

// metrics holds the Prometheus metrics for event delivery.
type metrics struct {
	encoded, enqueued, dropped, disconnected, overrun, undeliverable prometheus.Counter

	messages, bytes *prometheus.CounterVec

	mu      sync.Mutex
	tenants map[string]*tenantMetrics // guarded by mu
}

// tenantMetrics counts the records and bytes written to one tenant's subscribers.
type tenantMetrics struct{ messages, bytes prometheus.Counter }

func newMetrics(opts *Options) *metrics {
	f := promauto.With(opts.Registerer)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	byTenant := func(name, help string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"tenant"})
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_sub_queue_bytes",
		Help: "Bytes of live and replayed frames waiting to be written to subscribers. A shared frame counts once.",
	}, func() float64 { return float64(opts.QueueMemory.Used() + opts.ReplayMemory.Used()) })
	return &metrics{
		encoded: counter("felix_sub_frames_encoded_total",
			"Event frames encoded. All live subscriptions of a shard share each frame."),
		enqueued:     counter("felix_sub_queue_enqueued_total", "Records added to subscriber queues."),
		dropped:      counter("felix_sub_queue_dropped_total", "Records dropped because a subscriber's queue was full."),
		disconnected: counter("felix_subscriber_disconnect_total", "Subscriptions that ended."),
		overrun: counter("felix_sub_overrun_total",
			"Times that an ephemeral stream overwrote records before they were delivered."),
		undeliverable: counter("felix_sub_undeliverable_total",
			"Records skipped for native subscribers because they are corrupt or too large."),
		messages: byTenant("felix_tenant_delivered_messages_total", "Records written to subscribers, by tenant."),
		bytes:    byTenant("felix_tenant_delivered_bytes_total", "Bytes of records written to subscribers, by tenant."),
		tenants:  map[string]*tenantMetrics{},
	}
}

// forTenant returns a tenant's counters, creating them on first use.
func (m *metrics) forTenant(name string) *tenantMetrics {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.tenants[name] == nil && len(m.tenants) >= maxTenantLabels {
		name = overflowTenant
	}
	if m.tenants[name] == nil {
		m.tenants[name] = &tenantMetrics{m.messages.WithLabelValues(name), m.bytes.WithLabelValues(name)}
	}
	return m.tenants[name]
}
