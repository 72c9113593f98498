package kafkaproto

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/felixlog/felix/internal/errcode"
)

// rejectReason is the reason that the server rejected a connection. It labels felix_kafka_refused_total.
type rejectReason uint8

const (
	rejectNone rejectReason = iota
	rejectClosing
	rejectUnknownAPI
	rejectUnsupportedAPI
	rejectFrameSize
	rejectConnectionLimit
	rejectPerIPLimit
	rejectAuthTimeout
	rejectUnauthenticatedFrameSize
	rejectUnauthenticated
	rejectMalformed
	rejectEvicted
	rejectTooLarge
	numRejectReasons
)

var rejectReasonLabels = [numRejectReasons]string{
	"none", "closing", "unknown_api", "unsupported_api", "frame_size", "connection_limit", "per_ip_limit",
	"auth_timeout", "unauthenticated_frame_size", "unauthenticated", "malformed", "evicted_at_limit", "too_large",
}

// String returns the metric label value.
func (r rejectReason) String() string { return rejectReasonLabels[r] }

// metrics holds the server's Prometheus metrics.
type metrics struct {
	connections prometheus.Gauge
	connected   prometheus.Counter
	rejected    [numRejectReasons]prometheus.Counter

	requests *prometheus.CounterVec
	// byAPI caches the counters of requests by API key and error kind. They are created lazily, because most
	// combinations never occur.
	byAPI []*[kindSlots]atomic.Pointer[prometheus.Counter]

	followerBytes                    prometheus.Counter
	fetchRecords, fetchBytes         prometheus.Counter
	fetchData, fetchTimeout          prometheus.Counter
	fetchWait                        prometheus.Histogram
	prefetchUsed, prefetchUnused     prometheus.Counter
	produceRecords                   prometheus.Counter
	produceBytes                     prometheus.Counter
	produceDuplicates                prometheus.Counter
	produceErrors                    *prometheus.CounterVec
	commitTimeouts, commitLost       prometheus.Counter
	inFlight                         atomic.Int64 // requests awaiting a response
	authFailures, topicsCreated      prometheus.Counter
	sessionsCreated, sessionsEvicted prometheus.Counter
}

// kindSlots is the size of a table indexed by errcode.Kind.
const kindSlots = 128

func newMetrics(reg prometheus.Registerer, apis *apiTable, sessions func() int) *metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	rejected := f.NewCounterVec(prometheus.CounterOpts{
		Name: "felix_kafka_refused_total",
		Help: "Kafka connections closed because of a limit or an invalid request, by reason.",
	}, []string{"reason"})
	waits := f.NewCounterVec(prometheus.CounterOpts{
		Name: "felix_kafka_fetch_waits_total", Help: "Fetches that waited for records, by how the wait ended.",
	}, []string{"outcome"})
	prefetches := f.NewCounterVec(prometheus.CounterOpts{
		Name: "felix_kafka_fetch_read_ahead_total",
		Help: "Prefetches for sequential consumers, by whether the data was used before it expired.",
	}, []string{"outcome"})
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_kafka_fetch_sessions", Help: "Incremental fetch sessions in the cache.",
	}, func() float64 { return float64(sessions()) })
	uncommitted := f.NewCounterVec(prometheus.CounterOpts{
		Name: "felix_broker_publish_quorum_failed_total",
		Help: "Produced batches that were written but not committed before a timeout or loss of leadership.",
	}, []string{"reason"})
	m := &metrics{
		commitTimeouts: uncommitted.WithLabelValues("quorum_timeout"),
		commitLost:     uncommitted.WithLabelValues("leadership_lost"),
		connections: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_kafka_connections", Help: "Open Kafka connections.",
		}),
		connected: counter("felix_kafka_connections_total", "Kafka connections accepted."),
		requests: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_kafka_requests_total", Help: "Kafka requests by API and first error in the response.",
		}, []string{"api", "error"}),
		byAPI: make([]*[kindSlots]atomic.Pointer[prometheus.Counter], len(apis.byKey)),
		fetchRecords: counter("felix_kafka_fetch_records_total",
			"Records sent to Kafka consumers, including records in a batch that precede the fetch offset."),
		followerBytes: counter("felix_kafka_follower_fetch_bytes_total",
			"The part of felix_kafka_fetch_bytes_total that this node sent as a follower in the consumer's zone."),
		fetchBytes:     counter("felix_kafka_fetch_bytes_total", "Bytes of batches sent to Kafka consumers."),
		fetchData:      waits.WithLabelValues("data"),
		fetchTimeout:   waits.WithLabelValues("timeout"),
		prefetchUsed:   prefetches.WithLabelValues("used"),
		prefetchUnused: prefetches.WithLabelValues("unused"),
		produceRecords: counter("felix_kafka_produce_records_total", "Records appended for Kafka producers."),
		produceBytes: counter("felix_kafka_produce_bytes_total",
			"Bytes of batches appended for Kafka producers, as sent."),
		produceDuplicates: counter("felix_kafka_produce_duplicate_records_total",
			"Duplicate records from idempotent producers that were not written again."),
		produceErrors: f.NewCounterVec(prometheus.CounterOpts{
			Name: "felix_kafka_produce_errors_total",
			Help: "Partition entries of produce requests that failed, by error. The error batch_deferred is not a fault: " +
				"a librdkafka producer was asked to send a batch again, in case it had overtaken another.",
		}, []string{"error"}),
		fetchWait: f.NewHistogram(prometheus.HistogramOpts{
			Name: "felix_kafka_fetch_wait_seconds", Help: "How long fetches waited for records.",
			Buckets: prometheus.ExponentialBuckets(0.000_25, 4, 9),
		}),
		authFailures: counter("felix_kafka_auth_failures_total", "Failed SASL authentication attempts."),
		topicsCreated: counter("felix_kafka_topics_auto_created_total",
			"Topics created automatically by Metadata requests."),
		sessionsCreated: counter("felix_kafka_fetch_sessions_created_total", "Incremental fetch sessions created."),
		sessionsEvicted: counter("felix_kafka_fetch_sessions_evicted_total",
			"Incremental fetch sessions evicted from a full cache."),
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_inflight_requests", Help: "Requests that have been read and are awaiting a response.",
	}, func() float64 { return float64(m.inFlight.Load()) })
	for r := rejectClosing; r < numRejectReasons; r++ {
		m.rejected[r] = rejected.WithLabelValues(r.String())
	}
	for _, a := range apis.sorted {
		m.byAPI[a.key] = new([kindSlots]atomic.Pointer[prometheus.Counter])
	}
	return m
}

// countPrefetch counts a prefetch as used or discarded.
func (m *metrics) countPrefetch(used bool) {
	if used {
		m.prefetchUsed.Inc()
	} else {
		m.prefetchUnused.Inc()
	}
}

func (m *metrics) countRejection(r rejectReason) { m.rejected[r].Inc() }

// countRequest counts a request, labeled with the first error in its response.
func (m *metrics) countRequest(a *api, failure errcode.Kind) {
	slot := &m.byAPI[a.key][failure%kindSlots]
	c := slot.Load()
	if c == nil {
		name := "none"
		if failure != errcode.OK {
			name = failure.String()
		}
		child := m.requests.WithLabelValues(a.name, name)
		c = &child
		slot.Store(c)
	}
	(*c).Inc()
}

// countProduceError counts a failed partition of a Produce request. written is true if its records were appended
// before the failure.
func (m *metrics) countProduceError(k errcode.Kind, written bool) {
	m.produceErrors.WithLabelValues(k.String()).Inc()
	switch {
	case !written:
	case k == errcode.QuorumTimeout:
		m.commitTimeouts.Inc()
	default:
		m.commitLost.Inc()
	}
}
