package felixproto

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/cache/service"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/groups/queue"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
)

// Options configures a Server. Broker, Router, Caches, Caller, Pool and TLS are required.
type Options struct {
	Broker *broker.Broker
	Router *route.Router // also verifies tokens
	Caches *service.Caches
	// Caller converts an authenticated identity to the broker's authorization context.
	Caller func(*auth.Identity) *broker.Caller
	Pool   *buf.Pool
	// TLS provides the server certificate and any client certificate settings. The server overrides ALPN and the
	// minimum version.
	TLS *tls.Config
	// Queues serves queue groups. If it is nil, they are not advertised.
	Queues *queue.Service
	// RequireALPN rejects clients that offer no ALPN protocol.
	RequireALPN bool
	// BindCertificates requires the client certificate to match the token's principal.
	BindCertificates bool

	// MTUDiscovery enables path MTU discovery. quic-go never lowers its estimate, so a connection then stalls if the
	// path MTU shrinks (RFC 8899, section 4.3).
	MTUDiscovery bool
	// ResetKey is the QUIC stateless reset key (RFC 9000, section 10.3). If it is preserved across restarts, clients
	// detect a crash without waiting for their idle timeout. Keep it secret, because it can be used to terminate
	// connections. The zero value disables stateless resets.
	ResetKey [32]byte

	NodeID string
	// Advertise is the IP:port that this node reports to clients. If empty, no address is reported.
	Advertise string

	MaxConnections           int // default 8,192
	MaxConnectionsPerAddress int // default 512; negative means no limit
	MaxSockets               int // TCP sockets, one per connection and one per stream; 0 means no limit
	// AuthTimeout is the time a new connection or stream has to authenticate. The default is 10 s; a negative value
	// disables it.
	AuthTimeout      time.Duration
	PreAuthFrame     int // maximum frame payload before authentication; default 64 KiB, at most MaxFrame
	PreAuthStreams   int // unauthenticated streams read concurrently per connection; default 16
	MaxFrame         int // maximum frame payload; default 16 MiB
	MaxStreams       int // open QUIC streams of each type per connection; default 1,024
	IdleTimeout      time.Duration
	KeepAlive        time.Duration
	StreamWindow     int // initial receive window of a stream; default 256 KiB
	ConnectionWindow int // initial receive window of a connection; default 1 MiB
	MaxStreamWindow  int // default 16 MiB
	// Memory is the node's memory budget. It may be nil.
	Memory *budget.Node
	// MemoryBudget applies if Memory is nil. Entity state gets half of it, and each other component a quarter. The
	// default is 256 MiB.
	MemoryBudget int64

	// PublishWindow is the maximum number of unacknowledged publishes on a stream that negotiated pipelining (ordered
	// acks). The default is 256; a negative value disables pipelining.
	PublishWindow            int
	AckOnCommit              bool          // acknowledge durable publishes when written instead of when queued
	IngressWait              bool          // fire-and-forget publishes wait for capacity instead of being dropped
	ConnBytes                int           // in-flight publish bytes per identity and connection; default 16 MiB
	AckTimeout               time.Duration // maximum wait for a publish to commit; default 5.5 s
	EnqueueTimeout           time.Duration // maximum wait for publish capacity; default 2 s
	QueueCapacity            int           // batches queued per subscription; default 512
	MaxQueueCapacity         int           // largest queue capacity a client may request; default 4,096
	QueueBytes               int           // payload bytes queued per subscription; default 128 MiB
	WriteBytes               int           // maximum size of one write to a QUIC stream; default 64 KiB
	EventsPerFrame           int           // default 64
	BytesPerFrame            int           // default 256 KiB
	MaxRecord                int           // maximum record size in bytes; default 12,000,000
	MaxDecodedBytes          int           // maximum size of a decompressed batch; default 16 MiB
	RecordsPerRead           int           // maximum records in a stream_read response; default 10,000
	MaxIdentitySubscriptions int           // limit per identity and connection; default 4,096
	MaxConnSubscriptions     int           // limit per connection; default 4 × the per-identity limit

	Audit      *audit.Log // optional
	Logger     *zap.Logger
	Registerer prometheus.Registerer
	Now        func() time.Time

	// frameStallWindow is how long a large frame may stall while others wait for its memory. Tests shorten it.
	frameStallWindow time.Duration
}

const (
	// maxReadBytes limits the payload of a stream_read response. The first record may exceed it.
	maxReadBytes = 4 << 20
	// maxWindowBytes is the size to which a connection's receive window grows if the memory budget allows.
	maxWindowBytes = 16 << 20
	// connBytesFactor times Options.ConnBytes limits the in-flight publish bytes of all identities on a connection.
	connBytesFactor = 4
)

// DefaultMaxRecord is the default of Options.MaxRecord.
const DefaultMaxRecord = 12_000_000

func (o Options) withDefaults() Options {
	o.MaxConnections = cmp.Or(o.MaxConnections, 8192)
	o.MaxConnectionsPerAddress = cmp.Or(o.MaxConnectionsPerAddress, 512)
	o.MaxFrame = cmp.Or(o.MaxFrame, wire.DefaultMaxFrameBytes)
	o.PreAuthFrame = cmp.Or(o.PreAuthFrame, wire.PreAuthMaxFrameBytes)
	o.PreAuthFrame = min(o.PreAuthFrame, o.MaxFrame)
	o.PreAuthStreams = cmp.Or(o.PreAuthStreams, 16)
	o.MaxStreams = cmp.Or(o.MaxStreams, 1024)
	o.StreamWindow = cmp.Or(o.StreamWindow, 256<<10)
	o.ConnectionWindow = cmp.Or(o.ConnectionWindow, 1<<20)
	o.MaxStreamWindow = cmp.Or(o.MaxStreamWindow, maxWindowBytes)
	o.PublishWindow = cmp.Or(o.PublishWindow, 256)
	o.ConnBytes = cmp.Or(o.ConnBytes, 16<<20)
	o.QueueCapacity = cmp.Or(o.QueueCapacity, 512)
	o.MaxQueueCapacity = cmp.Or(o.MaxQueueCapacity, 4096)
	o.QueueBytes = cmp.Or(o.QueueBytes, 128<<20)
	o.WriteBytes = cmp.Or(o.WriteBytes, 64<<10)
	o.EventsPerFrame = cmp.Or(o.EventsPerFrame, 64)
	o.BytesPerFrame = cmp.Or(o.BytesPerFrame, 256<<10)
	o.MaxRecord = cmp.Or(o.MaxRecord, DefaultMaxRecord)
	o.MaxDecodedBytes = cmp.Or(o.MaxDecodedBytes, 16<<20)
	o.RecordsPerRead = cmp.Or(o.RecordsPerRead, 10_000)
	o.MaxIdentitySubscriptions = cmp.Or(o.MaxIdentitySubscriptions, 4096)
	o.MaxConnSubscriptions = cmp.Or(o.MaxConnSubscriptions, 4*o.MaxIdentitySubscriptions)
	o.AuthTimeout = cmp.Or(o.AuthTimeout, 10*time.Second)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 6*time.Second)
	o.KeepAlive = cmp.Or(o.KeepAlive, 2*time.Second)
	o.AckTimeout = cmp.Or(o.AckTimeout, 5500*time.Millisecond)
	o.EnqueueTimeout = cmp.Or(o.EnqueueTimeout, 2*time.Second)
	o.MemoryBudget = cmp.Or(o.MemoryBudget, 256<<20)
	o.frameStallWindow = cmp.Or(o.frameStallWindow, 5*time.Second)
	o.Logger = cmp.Or(o.Logger, zap.NewNop())
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}

func (o *Options) validate() error {
	switch {
	case o.Broker == nil, o.Router == nil, o.Caches == nil, o.Caller == nil, o.Pool == nil, o.TLS == nil:
		return errors.New("felixproto: broker, router, caches, caller, pool and TLS are required")
	case o.BytesPerFrame > o.MaxFrame:
		return fmt.Errorf("felixproto: event frame size %d exceeds the maximum frame size %d", o.BytesPerFrame,
			o.MaxFrame)
	case o.MaxConnSubscriptions < o.MaxIdentitySubscriptions:
		return fmt.Errorf("felixproto: subscription limit per connection (%d) is below the limit per identity (%d)",
			o.MaxConnSubscriptions, o.MaxIdentitySubscriptions)
	case o.QueueCapacity < 1 || o.MaxQueueCapacity < 1 || o.WriteBytes < 1 || o.EventsPerFrame < 1 || o.MaxRecord < 1:
		return errors.New("felixproto: queue, write, frame and record limits must be positive")
	}
	return nil
}
