package kafkaproto

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
)

// Options configures a Server. Zero values select the documented defaults.
type Options struct {
	Broker *broker.Broker
	// Pool provides request buffers. The log may retain the buffers of recent Produce requests. Required.
	Pool       *buf.Pool
	Logger     *zap.Logger
	Registerer prometheus.Registerer // nil disables metrics
	// Groups is the group coordinator. If it is nil, the group APIs are disabled and FindCoordinator returns an
	// error.
	Groups Groups
	// Transactions is the transaction service. If it is nil, transactional IDs are rejected.
	Transactions Transactions
	// SyncMetadata waits until this node has the controller's latest metadata. It is nil on a standalone node.
	SyncMetadata func(context.Context) error
	// Quorum describes the controllers. It is nil on a standalone node.
	Quorum func(context.Context) (Quorum, error)
	// BrokerConfigs holds further settings for DescribeConfigs to report, by Kafka name.
	BrokerConfigs map[string]string

	// Listener applies to the connections that Serve accepts.
	Listener
	// CallerOf converts an Identity's Source. It is required if a verifier sets one.
	CallerOf func(*auth.Identity) *Caller
	// MaxSessionLifetime, if positive, limits every SASL session (Kafka: connections.max.reauth.ms).
	MaxSessionLifetime time.Duration
	// Audit may be nil.
	Audit *audit.Log

	// DefaultNamespace holds the topics whose names have no namespace prefix. Default "default".
	DefaultNamespace string
	// AutoCreate lets Metadata requests from authorized callers create missing topics (Kafka:
	// auto.create.topics.enable).
	AutoCreate bool

	// MaxConnections limits open connections. Excess connections are closed immediately. Default 10,000 (Kafka:
	// max.connections).
	MaxConnections int
	// MaxConnectionsPerAddress limits open connections from one non-loopback IP address. Default 1,024. A negative
	// value means no limit.
	MaxConnectionsPerAddress int
	// AuthTimeout is how long a connection may take to authenticate, TLS handshake included. Default 10 s.
	AuthTimeout time.Duration
	// IdleTimeout is how long a connection may stay open with no new or pending requests. Default 10 min (Kafka:
	// connections.max.idle.ms).
	IdleTimeout time.Duration
	stallWindow time.Duration // overrides defaultStallWindow in tests
	// MaxRequestBytes is the maximum request size after authentication. Default 100 MiB (Kafka:
	// socket.request.max.bytes).
	MaxRequestBytes int
	// MaxUnauthenticatedBytes is the maximum request size before authentication. Default 64 KiB.
	MaxUnauthenticatedBytes int
	// Memory is the node's memory budget. It may be nil.
	Memory *budget.Node
	// MemoryBudgetBytes applies if Memory is nil. In-flight requests and responses each get half. Default 256 MiB.
	MemoryBudgetBytes int64

	// FetchMaxBytes limits the record bytes in a Fetch response. Default 55 MiB (Kafka: fetch.max.bytes).
	FetchMaxBytes int
	// FetchMaxWait caps the max_wait_ms of a Fetch request. Default 30 s.
	FetchMaxWait time.Duration
	// MaxFetchSessions is the capacity of the fetch session cache. Default 1,000 (Kafka:
	// max.incremental.fetch.session.cache.slots).
	MaxFetchSessions int
	// CommitTimeout caps the timeout_ms of a Produce request with acks=all. Default 5 s
	// (FELIX_PUBLISH_QUORUM_TIMEOUT_MS).
	CommitTimeout time.Duration

	Now func() time.Time // defaults to time.Now
}

func (o Options) withDefaults() Options {
	o.DefaultNamespace = cmp.Or(o.DefaultNamespace, "default")
	o.MaxConnections = cmp.Or(o.MaxConnections, 10_000)
	o.MaxConnectionsPerAddress = cmp.Or(o.MaxConnectionsPerAddress, 1_024)
	o.AuthTimeout = cmp.Or(o.AuthTimeout, 10*time.Second)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 10*time.Minute)
	o.stallWindow = cmp.Or(o.stallWindow, defaultStallWindow)
	o.MaxRequestBytes = cmp.Or(o.MaxRequestBytes, 100<<20)
	o.MaxUnauthenticatedBytes = cmp.Or(o.MaxUnauthenticatedBytes, 64<<10)
	o.MemoryBudgetBytes = cmp.Or(o.MemoryBudgetBytes, 256<<20)
	o.FetchMaxBytes = cmp.Or(o.FetchMaxBytes, 55<<20)
	o.FetchMaxWait = cmp.Or(o.FetchMaxWait, 30*time.Second)
	o.MaxFetchSessions = cmp.Or(o.MaxFetchSessions, 1_000)
	o.CommitTimeout = cmp.Or(o.CommitTimeout, 5*time.Second)
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}

func (o *Options) validate() error {
	switch {
	case o.Pool == nil:
		return errors.New("kafkaproto: Options.Pool is required")
	case o.MaxConnections < 0, o.AuthTimeout < 0, o.IdleTimeout < 0, o.FetchMaxWait < 0, o.CommitTimeout < 0,
		o.FetchMaxBytes < 0, o.MaxFetchSessions < 0:
		return errors.New("kafkaproto: limits and timeouts must not be negative")
	case o.MaxRequestBytes < minRequestBytes || o.MaxUnauthenticatedBytes < minRequestBytes:
		return errors.New("kafkaproto: request limit below the size of a request header")
	case o.MaxUnauthenticatedBytes > o.MaxRequestBytes:
		return errors.New("kafkaproto: request limit before authentication exceeds the limit after it")
	case o.MemoryBudgetBytes/2 < int64(o.MaxUnauthenticatedBytes):
		return errors.New("kafkaproto: memory budget below the smallest request limit")
	}
	return o.Listener.validate()
}
