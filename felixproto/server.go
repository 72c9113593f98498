package felixproto

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"go.uber.org/zap"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/internal/delivery"
	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/internal/stall"
)

// Protocol is the ALPN identifier of the native protocol.
const Protocol = "felix/1"

// maxConcurrentReads limits concurrent log reads for replays and stream_read requests. Each read holds a stored batch
// that is not charged to a memory budget.
const maxConcurrentReads = 8

// Estimated memory of an idle connection, request stream and subscription, including QUIC state and goroutine stacks.
const (
	connMemoryBytes         = 64 << 10
	streamMemoryBytes       = 12 << 10
	subscriptionMemoryBytes = 2 << 10
)

// Server serves the native protocol over QUIC and TCP.
type Server struct {
	opts        Options
	logger      *zap.Logger
	peerLog     *zap.Logger // rate-limited, for messages that a client can trigger
	metrics     *metrics
	connLimiter *connlimit.Limiter
	tcp         *transport.TCPServer
	delivery    *delivery.Manager
	states      *cache.States

	readSlots     chan struct{}  // semaphore that limits concurrent log reads
	connMemory    *budget.Budget // connections, streams and subscriptions
	preAuthMemory *budget.Budget // the part of connMemory for streams that have not authenticated
	windowMemory  *budget.Budget // growth of the connections' receive windows
	frameMemory   *budget.Pool   // large request frames and large responses

	subscriptionIDs atomic.Uint64
	connectionIDs   atomic.Uint64

	draining  atomic.Bool // set by Close; new connections and streams are rejected
	suspended atomic.Bool // see SetSuspended
	tasks     taskGroup

	mu                sync.Mutex // guards the fields below
	listeners         map[*quic.Listener]struct{}
	conns             map[*conn]struct{}
	evictedHandshakes map[netip.Addr]int // guarded by mu
	sweeping          bool               // the sweep goroutine has been started
	stopSweeps        chan struct{}      // closed by Close
	closed            chan struct{}      // closed when all goroutines have exited
}

// New returns a server. Call Serve to accept connections.
func New(opts Options) (*Server, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	logger := opts.Logger.Named("felixproto")
	share := opts.memoryBytes / 4
	connMemory := opts.Memory.Share(budget.NativeConnections)
	s := &Server{
		opts: opts, logger: logger,
		peerLog: logsample.New(logger, 5, time.Second),
		connLimiter: connlimit.New(connlimit.Options{
			Max: opts.MaxConnections, MaxPerIP: opts.MaxConnectionsPerAddress, Memory: connMemory,
			PerIPSetting: "max_connections_per_ip",
		}),
		states: cache.NewStates(cache.Options{
			Host:   opts.Broker.Projections(),
			Memory: opts.Memory.ShareOr(budget.EntityState, 2*share), MaxDecodedBytes: opts.MaxDecodedBytes,
		}),
		connMemory:    connMemory,
		preAuthMemory: connMemory.Fraction(50),
		windowMemory:  opts.Memory.ShareOr(budget.ReceiveWindows, share),
		frameMemory: budget.NewPool(opts.Memory.ShareOr(budget.NativeFrames, share), budget.PoolOptions{
			TenantPercent: 75, ConnPercent: 50,
			Stall: stall.Policy{Window: opts.frameStallWindow, MinBytes: 64 << 10},
		}),
		listeners:         map[*quic.Listener]struct{}{},
		conns:             map[*conn]struct{}{},
		evictedHandshakes: map[netip.Addr]int{},
		stopSweeps:        make(chan struct{}),
		closed:            make(chan struct{}),
		readSlots:         make(chan struct{}, maxConcurrentReads),
	}
	s.delivery = delivery.NewManager(delivery.Options{
		Pool: opts.Pool, QueueMemory: opts.Memory.ShareOr(budget.SubscriberQueues, share),
		ReplayMemory: opts.Memory.ShareOr(budget.Replay, share),
		ReadSlots:    s.readSlots, Go: s.tasks.start,
		QueueBytes: opts.QueueBytes, WriteBytes: maxWriteBytes,
		EventsPerFrame: maxEventsPerFrame, BytesPerFrame: min(maxEventFrameBytes, opts.MaxFrame),
		MaxRecordBytes: MaxRecordBytes, MaxDecodedBytes: opts.MaxDecodedBytes,
		Logger: logger, PeerLogger: s.peerLog, Registerer: opts.Registerer,
	})
	s.tcp = s.newTCPServer()
	s.metrics = newMetrics(opts.Registerer, s)
	s.subscriptionIDs.Store(1)
	return s, nil
}

func (s *Server) addListener(l *quic.Listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining.Load() {
		return false
	}
	s.listeners[l] = struct{}{}
	if !s.sweeping {
		s.sweeping = true
		s.tasks.start(s.sweep)
	}
	return true
}

func (s *Server) listenerList() []*quic.Listener {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.listeners))
}

func (s *Server) removeListener(l *quic.Listener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.listeners, l)
}

// startConn starts serving a connection after its handshake, or closes it if the server is shutting down.
func (s *Server) startConn(q transport.Conn) {
	c := newConn(s, q)
	s.mu.Lock()
	draining := s.draining.Load() || s.suspended.Load()
	if !draining {
		s.conns[c] = struct{}{}
		c.start()
	}
	s.mu.Unlock()
	if draining {
		_ = q.CloseWithError(closeShutdown, "shutting down")
	}
}

func (s *Server) removeConn(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

func (s *Server) connList() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.conns))
}

// sweepInterval is how often the server checks for overdue acks and revocations.
const sweepInterval = time.Second

// sweep periodically resets streams with an overdue ack, which would block all later ordered acks.
func (s *Server) sweep() {
	t := time.NewTicker(sweepInterval)
	defer t.Stop()
	var accessVersion uint64
	for {
		select {
		case <-s.stopSweeps:
			return
		case <-t.C:
			accessVersion = s.checkGuards(accessVersion)
			now := s.opts.Now()
			for _, c := range s.connList() {
				c.abortOverdueStreams(now)
			}
		}
	}
}

// Close shuts the server down gracefully. It stops accepting connections and requests, sends pending responses,
// closes all connections and waits for its goroutines. If ctx ends first, it aborts the remaining connections and
// returns an error.
func (s *Server) Close(ctx context.Context) error {
	s.mu.Lock()
	first := !s.draining.Swap(true)
	s.mu.Unlock()
	if !first {
		<-s.closed
		return nil
	}
	var (
		wg      sync.WaitGroup
		aborted atomic.Int64
	)
	for _, c := range s.connList() {
		wg.Go(func() {
			if !c.shutdown(ctx) {
				aborted.Add(1)
			}
		})
	}
	wg.Wait()
	close(s.stopSweeps)
	// Do not hold s.mu here: closing a listener blocks until pending handshakes end.
	for _, l := range s.listenerList() {
		_ = l.Close()
	}
	s.states.Close()
	s.tasks.closeAndWait()
	close(s.closed)
	if n := aborted.Load(); n > 0 {
		return fmt.Errorf("felixproto: aborted %d connections with pending requests: %w", n, context.Cause(ctx))
	}
	return nil
}

// SetSuspended disconnects all clients and rejects new ones while suspended is true, so that they use other brokers.
// It does not wait for requests in flight.
func (s *Server) SetSuspended(suspended bool) {
	s.suspended.Store(suspended)
	if !suspended {
		return
	}
	for _, c := range s.connList() {
		_ = c.q.CloseWithError(closeShutdown, "unavailable")
	}
}
