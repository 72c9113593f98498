package broker

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// The first maxTenantLabels tenants get their own metric label value. The rest share overflowTenant.
const (
	maxTenantLabels = 100
	overflowTenant  = "_overflow"
)

type metrics struct {
	publishOK, publishError, publishNotOwner              prometheus.Counter
	publishAccepted, publishDropped, publishDeferred      prometheus.Counter
	publishBytes                                          prometheus.Counter
	ingressDropped                                        prometheus.Counter
	ackedDropped                                          *prometheus.CounterVec
	shardsOpen, shardsFailed                              prometheus.Gauge
	openFailures                                          prometheus.Counter
	orphans                                               prometheus.Gauge
	maintenanceFailures                                   prometheus.Counter
	decompressNormal, decompressHighRatio, decompressBusy prometheus.Counter

	holds, holdsRejected, leaseRejections prometheus.Counter
	rebuilds, proposalFailures            prometheus.Counter
	recordIDs                             recordIDMetrics
	holdSeconds                           prometheus.Histogram

	messages, bytes  *prometheus.CounterVec
	throttled        *prometheus.CounterVec
	queueFull        *prometheus.CounterVec
	clientsThrottled *prometheus.CounterVec
	overflow         prometheus.Counter
	mu               sync.RWMutex
	tenants          map[string]*tenantMetrics
}

// recordIDMetrics counts the records with IDs, by outcome.
type recordIDMetrics struct{ stored, duplicate, reused, limited prometheus.Counter }

func newRecordIDMetrics(f promauto.Factory) recordIDMetrics {
	v := f.NewCounterVec(prometheus.CounterOpts{
		Name: "felix_broker_record_id_writes_total",
		Help: "Records with an ID, by outcome: stored, duplicate, reused (with another value) or limit_exceeded.",
	}, []string{"outcome"})
	return recordIDMetrics{
		stored: v.WithLabelValues("stored"), duplicate: v.WithLabelValues("duplicate"),
		reused: v.WithLabelValues("reused"), limited: v.WithLabelValues("limit_exceeded"),
	}
}

type tenantMetrics struct {
	label            string
	messages, bytes  prometheus.Counter
	queueFull, quota overloadMetrics
}

// overloadMetrics counts publishes that hit a full queue or an exhausted quota, by the action taken.
type overloadMetrics struct{ rejected, delayed, shed prometheus.Counter }

func newOverloadMetrics(v *prometheus.CounterVec, tenant string) overloadMetrics {
	return overloadMetrics{
		rejected: v.WithLabelValues(tenant, "refused"), delayed: v.WithLabelValues(tenant, "delayed"),
		shed: v.WithLabelValues(tenant, "shed"),
	}
}

func newMetrics(reg prometheus.Registerer) *metrics {
	f := promauto.With(reg)
	requests := f.NewCounterVec(prometheus.CounterOpts{
		Name: "felix_publish_requests_total",
		Help: "Published batches, by result.",
	}, []string{"result"})
	phase := f.NewGaugeVec(prometheus.GaugeOpts{
		Name: "felix_broker_shard_phase",
		Help: "Shards on this node by phase.",
	}, []string{"phase"})
	decompressed := f.NewCounterVec(prometheus.CounterOpts{
		Name: "felix_broker_batches_decompressed_total",
		Help: "Batches decompressed during produce: normal, high_ratio (unusually high compression ratio) or " +
			"busy (rejected).",
	}, []string{"kind"})
	return &metrics{
		recordIDs:           newRecordIDMetrics(f),
		decompressNormal:    decompressed.WithLabelValues("normal"),
		decompressHighRatio: decompressed.WithLabelValues("high_ratio"),
		decompressBusy:      decompressed.WithLabelValues("busy"),
		publishOK:           requests.WithLabelValues("ok"),
		publishError:        requests.WithLabelValues("error"),
		publishNotOwner:     requests.WithLabelValues("not_owner"),
		publishAccepted:     requests.WithLabelValues("accepted"),
		publishDeferred:     requests.WithLabelValues("deferred"),
		publishDropped:      requests.WithLabelValues("dropped"),
		publishBytes: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_publish_bytes_total",
			Help: "Stored size of accepted batches, in bytes.",
		}),
		shardsOpen:   phase.WithLabelValues("active"),
		shardsFailed: phase.WithLabelValues("failed"),
		openFailures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_broker_shard_open_failures_total",
			Help: "Failed attempts to open a shard's log.",
		}),
		orphans: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_broker_orphan_topics",
			Help: "Topic directories found at startup that are not in the metadata. They are kept but not served.",
		}),
		maintenanceFailures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_broker_maintenance_failures_total",
			Help: "Failed retention or compaction passes.",
		}),
		messages: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_tenant_published_messages_total",
			Help: "Records accepted over all protocols, by tenant.",
		}, []string{"tenant"}),
		bytes: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_tenant_published_bytes_total",
			Help: "Batch bytes accepted over all protocols, by tenant.",
		}, []string{"tenant"}),
		throttled: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_tenant_publish_throttled_total",
			Help: "Batches that exceeded the tenant's publish quota, by action taken.",
		}, []string{"tenant", "action"}),
		queueFull: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_tenant_publish_queue_full_total",
			Help: "Batches that arrived while the tenant's publish queue was full, by action taken.",
		}, []string{"tenant", "action"}),
		ingressDropped: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_broker_ingress_dropped_total",
			Help: "Fire-and-forget publishes dropped because of overload.",
		}),
		ackedDropped: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_broker_acked_publishes_dropped_total",
			Help: "Publishes that were acknowledged when queued but then failed to be written, by reason.",
		}, []string{"reason"}),
		clientsThrottled: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_broker_client_quota_throttled_total",
			Help: "Requests throttled by a client quota, by quota type.",
		}, []string{"quota"}),
		overflow: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_tenant_metrics_overflow_total",
			Help: "Times a tenant was given the shared overflow label because the tenant label limit was reached.",
		}),
		holds: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_broker_shard_move_held_total", Help: "Requests that waited for a leadership change.",
		}),
		holdsRejected: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_broker_shard_move_hold_refused_total",
			Help: "Requests rejected because a leadership change took too long or too many requests were waiting.",
		}),
		holdSeconds: f.NewHistogram(prometheus.HistogramOpts{
			Name: "felix_broker_shard_move_hold_seconds", Help: "Time that requests waited for a leadership change.",
		}),
		rebuilds: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_broker_replication_rebuilds_total", Help: "Damaged replicas that were discarded to be copied again.",
		}),
		proposalFailures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_broker_replication_proposal_failures_total",
			Help: "Requests to change shard assignments that the controller did not confirm.",
		}),
		leaseRejections: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_broker_lease_refusals_total", Help: "Requests rejected because this node's lease had expired.",
		}),
		tenants: map[string]*tenantMetrics{},
	}
}

// forQuotas implements quota.Options.Metrics.
func (m *metrics) forQuotas(tenant string) (label string, delayed prometheus.Counter) {
	t := m.tenant(tenant)
	return t.label, t.quota.delayed
}

// tenant returns a tenant's counters, creating them on first use.
func (m *metrics) tenant(name string) *tenantMetrics {
	m.mu.RLock()
	t := m.tenants[name]
	m.mu.RUnlock()
	if t != nil {
		return t
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if t := m.tenants[name]; t != nil {
		return t
	}
	label := name
	if len(m.tenants) >= maxTenantLabels {
		m.overflow.Inc()
		label = overflowTenant
	}
	t = &tenantMetrics{
		label: label, messages: m.messages.WithLabelValues(label), bytes: m.bytes.WithLabelValues(label),
		queueFull: newOverloadMetrics(m.queueFull, label), quota: newOverloadMetrics(m.throttled, label),
	}
	if label == name {
		m.tenants[name] = t
	}
	return t
}
