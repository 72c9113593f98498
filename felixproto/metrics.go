package felixproto

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
)

// metrics holds the Prometheus metrics for connections and requests.
type metrics struct {
	connections, subscriptions prometheus.Gauge

	connected, handshakeFailed, authTimeout, authFailed, unsupported, overdue prometheus.Counter

	rejected, socketsRejected, malformed, droppedPublishes *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer, s *Server) *metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	vec := func(name, help string, labels ...string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	gaugeFunc := func(name, help string, value func() int64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value()) })
	}
	gaugeFunc("felix_sub_queue_len", "Record batches waiting in subscriber queues.", s.queuedBatches)
	gaugeFunc("felix_quic_window_bytes", "Total growth of connection receive windows, in bytes.", s.windowMemory.Used)
	gaugeFunc("felix_quic_reading_bytes", "Bytes reserved for large requests and responses.", s.frameMemory.Used)
	gaugeFunc("felix_state_bytes", "Bytes of entity state cached for state_get requests.", s.states.UsedBytes)
	gaugeFunc("felix_native_tcp_sockets", "Open sockets of native TCP clients: one per connection and one per stream.",
		func() int64 { return int64(s.tcp.Sockets()) })
	return &metrics{
		socketsRejected: vec("felix_native_tcp_sockets_rejected_total",
			"Sockets of native TCP clients that failed the handshake or exceeded a limit, by reason.", "reason"),
		connections:   gauge("felix_quic_connections", "Open native client connections."),
		subscriptions: gauge("felix_sub_connection_subscribers", "Open subscriptions."),
		connected:     counter("felix_quic_connections_total", "Native client connections that completed the handshake."),
		handshakeFailed: counter("felix_quic_handshake_failures_total",
			"Native client handshakes that failed ALPN negotiation."),
		authTimeout: counter("felix_quic_auth_timeout_total", "Connections closed by the authentication timeout."),
		authFailed:  counter("felix_quic_auth_failures_total", "QUIC streams that failed authentication."),
		unsupported: counter("felix_quic_unsupported_requests_total", "Requests of an unsupported type."),
		overdue: counter("felix_quic_overdue_answers_total",
			"QUIC streams reset because a publish ack was overdue. This should stay at 0."),
		rejected: vec("felix_quic_connections_refused_total",
			"Connections rejected before the handshake, by reason.", "reason"),
		malformed: vec("felix_quic_malformed_total", "Malformed frames, by type of fault.", "fault"),
		droppedPublishes: vec("felix_quic_publishes_dropped_total",
			"Fire-and-forget publishes dropped before reaching a shard, by reason.", "reason"),
	}
}

func (m *metrics) countMalformed(fault string) { m.malformed.WithLabelValues(fault).Inc() }

// queuedBatches returns the total number of record batches in subscriber queues.
func (s *Server) queuedBatches() (n int64) {
	for _, c := range s.connList() {
		for _, sub := range c.subscriptionList() {
			n += int64(sub.Status().QueuedBatches)
		}
	}
	return n
}

// recordDroppedPublish counts and logs a rejected fire-and-forget publish. The client is not notified.
func (s *Server) recordDroppedPublish(st *stream, err error) {
	reason := errcode.Of(err).String()
	if r, ok := errors.AsType[*requestError](err); ok {
		reason = r.code.String()
	} else if overload, ok := errors.AsType[*errcode.OverloadError](err); ok {
		reason = overload.Reason
	}
	s.metrics.droppedPublishes.WithLabelValues(reason).Inc()
	s.peerLog.Info("publish dropped", zap.String("tenant", st.tenantName()), zap.Uint64("connection", st.c.id),
		zap.String("reason", reason), zap.Error(err))
}
