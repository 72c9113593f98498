package audit

import (
	"net/netip"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"
)

// Limits on the entries per second. Failures, denials and possible changes are limited separately.
const (
	maxPerSource = 10
	maxTotal     = 200
)

// Maximum lengths of text that clients control.
const (
	maxNameBytes   = 512
	maxChangeBytes = 16 << 10
)

// Actor is the source of a request. After a failed authentication, the names are the unverified ones that it claimed.
type Actor struct {
	Protocol  string // "kafka", "native" or "api"
	Address   netip.Addr
	Tenant    string
	Principal string
	Via       string // the broker that forwarded the request, and vouches for Address; usually empty
}

// Log is an audit log. It is safe for concurrent use. A nil *Log discards all events.
type Log struct {
	logger             *zap.Logger
	now                func() time.Time
	events, suppressed *prometheus.CounterVec
	failures, denials  window
	possibleChanges    window
}

// New returns a Log that writes to a child of logger. registerer may be nil.
func New(logger *zap.Logger, registerer prometheus.Registerer, now func() time.Time) *Log {
	counter := func(name, help string) *prometheus.CounterVec {
		c := promauto.With(registerer).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"event"})
		c.WithLabelValues(eventFailure)
		c.WithLabelValues(eventDenial)
		return c
	}
	return &Log{
		logger: logger.Named("audit"), now: now,
		events:     counter("felix_audit_events_total", "Authentication failures, denials and administrative changes."),
		suppressed: counter("felix_audit_suppressed_total", "Audit events that the rate limit kept out of the log."),
	}
}

// Values of the "event" label.
const (
	eventFailure = "authentication_failed"
	eventDenial  = "denied"
	eventChange  = "changed"
)

// AuthenticationFailed records a rejected or revoked credential. reason must not contain any part of it.
func (l *Log) AuthenticationFailed(a Actor, reason string) {
	if l == nil {
		return
	}
	if suppressed, ok := l.admit(&l.failures, eventFailure, Actor{Address: a.Address}); ok {
		// A client may have sent its secret in place of a name.
		a.Tenant, a.Principal, reason = redact(a.Tenant), redact(a.Principal), redact(reason)
		l.write("authentication failed", a, text("reason", reason, maxNameBytes), suppressed)
	}
}

// credential matches a generated secret or a JSON Web Token.
var credential = regexp.MustCompile(`felix_[A-Z2-7]{26}|eyJ[\w.-]{20,}`)

func redact(s string) string { return credential.ReplaceAllLiteralString(s, "[redacted]") }

// Denied records that an authenticated principal lacked a permission.
func (l *Log) Denied(a Actor, action, object string) {
	if l == nil {
		return
	}
	if suppressed, ok := l.admit(&l.denials, eventDenial, Actor{Tenant: a.Tenant, Principal: a.Principal}); ok {
		l.write("permission denied", a, zap.String("action", action), text("object", object, maxNameBytes), suppressed)
	}
}

// Changed records an administrative change. object describes its target and must not contain secrets.
func (l *Log) Changed(a Actor, operation, object string, details ...zap.Field) {
	if l == nil {
		return
	}
	l.events.WithLabelValues(eventChange).Inc()
	fields := []zap.Field{zap.String("operation", operation), text("object", object, maxChangeBytes)}
	l.write("administrative change", a, append(fields, details...)...)
}

// PossiblyChanged is like Changed for an operation that ordinary clients use too. It is therefore rate-limited.
func (l *Log) PossiblyChanged(a Actor, operation, object string) {
	if l == nil {
		return
	}
	if suppressed, ok := l.admit(&l.possibleChanges, eventChange, Actor{Tenant: a.Tenant, Principal: a.Principal}); ok {
		l.write("administrative change", a,
			zap.String("operation", operation), text("object", object, maxChangeBytes), suppressed)
	}
}

func (l *Log) write(message string, a Actor, fields ...zap.Field) {
	if a.Via != "" {
		fields = append(fields, text("via", a.Via, maxNameBytes))
	}
	l.logger.Info(message, append([]zap.Field{
		zap.String("protocol", a.Protocol), zap.Stringer("address", a.Address),
		text("tenant", a.Tenant, maxNameBytes), text("principal", a.Principal, maxNameBytes),
	}, fields...)...)
}

func text(key, value string, maxBytes int) zap.Field {
	if len(value) > maxBytes {
		value = strings.ToValidUTF8(value[:maxBytes], "") + "…"
	}
	return zap.String(key, value)
}

// window counts the entries of the current second.
type window struct {
	mu         sync.Mutex
	second     int64
	bySource   map[Actor]int
	total      int
	suppressed int // since the last entry
}

// admit counts an event and reports whether to log it.
func (l *Log) admit(w *window, event string, source Actor) (suppressed zap.Field, ok bool) {
	l.events.WithLabelValues(event).Inc()
	w.mu.Lock()
	defer w.mu.Unlock()
	if second := l.now().Unix(); w.bySource == nil || second != w.second {
		w.second, w.bySource, w.total = second, map[Actor]int{}, 0
	}
	suppressed = zap.Skip()
	if w.total >= maxTotal || w.bySource[source] >= maxPerSource {
		w.suppressed++
		l.suppressed.WithLabelValues(event).Inc()
		return suppressed, false
	}
	w.total++
	w.bySource[source]++
	if w.suppressed > 0 {
		suppressed, w.suppressed = zap.Int("suppressed", w.suppressed), 0
	}
	return suppressed, true
}
