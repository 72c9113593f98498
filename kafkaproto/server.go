package kafkaproto

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"
	"golang.org/x/sync/singleflight"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/internal/logsample"
)

// ErrServerClosed is returned by Serve after Close.
var ErrServerClosed = errors.New("kafkaproto: server closed")

// Server serves the Kafka protocol on one or more listeners.
type Server struct {
	opts    Options
	logger  *zap.Logger
	peerLog *zap.Logger // sampled, for events that clients can trigger at any rate
	// versionLog is sampled more strictly, because a client with an unsupported version reconnects forever.
	versionLog *zap.Logger
	backend    backend
	apis       *apiTable
	metrics    *metrics

	requestMemory  *budget.Pool   // requests being read or handled
	responseMemory *budget.Budget // unwritten responses and prefetched data
	delayedMemory  *budget.Budget // requests waiting for records or for a quota
	listingSlots   *budget.Pool   // see withListingSlot

	sessions    *fetchSessionCache
	shares      *shareSessions
	abandoned   abandonedWaits
	autoCreates singleflight.Group // deduplicates concurrent auto-creation of a topic
	wakes       wakeDispatcher

	// These pools are not global, because their objects keep timers, which must not leave a testing/synctest bubble.
	fetchOps, produceOps sync.Pool

	// ctx is canceled when Close finishes or times out. It unblocks handlers.
	ctx    context.Context
	cancel context.CancelFunc
	// serving is canceled once Close has notified every connection. It interrupts sleep.
	serving     context.Context
	stopServing context.CancelFunc

	connLimit  *connlimit.Limiter
	lastConnID atomic.Uint64

	anonymous     atomic.Pointer[tenantRef] // cached result of anonymousTenant
	accessVersion atomic.Uint64             // of the last image passed to Apply
	syncAfter     atomic.Pointer[time.Time] // requests do not wait for the controller before this time

	closing   atomic.Bool // no new connections, no new requests
	suspended atomic.Bool // see SetSuspended
	wg        sync.WaitGroup

	mu        sync.Mutex
	listeners map[net.Listener]*Listener // guarded by mu
	conns     list.List[conn]            // guarded by mu
}

// New returns a server. Call Serve to accept connections.
func New(opts Options) (*Server, error) {
	if opts.Broker == nil {
		return nil, errors.New("kafkaproto: Options.Broker is required")
	}
	return newServer(opts, adaptBroker(opts.Broker))
}

// newServer is like New but accepts any backend, so that tests can pass a fake.
func newServer(opts Options, n backend) (*Server, error) {
	opts = opts.WithDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	logger := opts.Logger.Named("kafkaproto")
	s := &Server{
		opts:           opts,
		logger:         logger,
		peerLog:        logsample.New(logger, 5, time.Second),
		versionLog:     logsample.New(logger, 10, time.Minute),
		backend:        n,
		apis:           newAPITable(servedAPIs(opts.Groups != nil)...),
		requestMemory:  newRequestPool(&opts),
		responseMemory: opts.Memory.ShareOr(budget.KafkaResponses, opts.memoryBytes/2),
		delayedMemory:  opts.Memory.Share(budget.DelayedRequests),
		listingSlots:   newListingSlots(&opts),
		sessions:       newFetchSessionCache(maxFetchSessions, opts.Memory.Share(budget.FetchSessions), opts.Now),
		shares:         newShareSessions(opts.Queues, opts.Memory.Share(budget.FetchSessions)),
		listeners:      map[net.Listener]*Listener{},
		connLimit: connlimit.New(connlimit.Options{
			Max: opts.MaxConnections, MaxPerIP: opts.MaxConnectionsPerAddress, ExemptLoopback: true,
			PerIPSetting: "kafka.max_connections_per_ip",
			Memory:       opts.Memory.Share(budget.KafkaConnections),
		}),
	}
	s.fetchOps.New = func() any { return new(fetchOp) }
	s.produceOps.New = func() any { return new(produceOp) }
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.serving, s.stopServing = context.WithCancel(s.ctx)
	s.wakes.started = time.Now()
	s.metrics = newMetrics(opts.Registerer, s.apis, s.sessions.len)
	promauto.With(opts.Registerer).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_kafka_share_sessions", Help: "Open sessions of share consumers.",
	}, func() float64 { return float64(s.shares.len()) })
	return s, nil
}

// Serve accepts connections on ln until Close is called or ln fails. After Close it returns ErrServerClosed. It
// always closes ln.
func (s *Server) Serve(ln net.Listener) error { return s.ServeListener(ln, s.opts.Listener) }

// ServeListener is like Serve, but with the name and security of l. All listeners share the server's limits.
func (s *Server) ServeListener(ln net.Listener, l Listener) error {
	if err := l.validate(); err != nil {
		return errors.Join(err, ln.Close())
	}
	if !s.track(ln, &l) {
		_ = ln.Close()
		return ErrServerClosed
	}
	defer s.untrack(ln)
	var pause time.Duration
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			pause = 0
			s.admit(nc, &l)
		case s.closing.Load():
			return ErrServerClosed
		case isTemporary(err):
			// The process is probably out of file descriptors. Retry with backoff.
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			s.logger.Warn("accept failed; retrying", zap.Error(err), zap.Duration("pause", pause))
			if await.Sleep(s.serving, pause) != nil {
				return ErrServerClosed
			}
		default:
			return fmt.Errorf("accept: %w", err)
		}
	}
}

func isTemporary(err error) bool {
	var t interface{ Temporary() bool }
	return errors.As(err, &t) && t.Temporary()
}

// track registers ln so that Close closes it. It returns false if the server is already closing.
func (s *Server) track(ln net.Listener, l *Listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing.Load() {
		return false
	}
	s.listeners[ln] = l
	return true
}

// untrack unregisters and closes ln.
func (s *Server) untrack(ln net.Listener) {
	s.mu.Lock()
	delete(s.listeners, ln)
	s.mu.Unlock()
	_ = ln.Close()
}

// admit starts serving nc, or closes it if a connection limit is reached or the server is closing.
func (s *Server) admit(nc net.Conn, l *Listener) {
	if reason := s.startConn(newConn(s, l, nc, connlimit.IP(nc.RemoteAddr()))); reason != rejectNone {
		s.metrics.countRejection(reason)
		if reason == rejectClosing {
			reset(nc)
		}
		_ = nc.Close()
	}
}

// reset aborts a connection whose client should try another broker. franz-go takes an orderly close before the first
// response for a TLS or SASL mismatch, and fails its records instead of retrying them.
func reset(nc net.Conn) {
	if tcp, ok := tcpOf(nc); ok {
		_ = errors.Join(tcp.SetLinger(0), tcp.Close())
	}
}

// tcpOf returns the socket of a connection that may use TLS.
func tcpOf(nc net.Conn) (*net.TCPConn, bool) {
	if tc, ok := nc.(*tls.Conn); ok {
		nc = tc.NetConn()
	}
	if t, ok := nc.(*tlsTransport); ok {
		nc = t.Conn
	}
	tcp, ok := nc.(*net.TCPConn)
	return tcp, ok
}

// startConn registers c and starts its reader, or returns the reason to reject it.
func (s *Server) startConn(c *conn) rejectReason {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing.Load() || s.suspended.Load() {
		return rejectClosing
	}
	socket := c.nc
	if secure, ok := socket.(*tls.Conn); ok {
		socket = secure.NetConn() // closing a TLS connection sends an alert, which can block
	}
	var err error
	c.limit, err = s.connLimit.Acquire(c.addr, c.listener.connMemoryBytes(), func() {
		s.metrics.countRejection(rejectEvicted)
		reset(socket)
		_ = socket.Close()
	})
	switch {
	case errors.Is(err, connlimit.ErrPerIPLimit):
		return rejectPerIPLimit
	case err != nil:
		return rejectConnectionLimit
	}
	s.conns.PushBack(c, &c.node)
	s.metrics.connected.Inc()
	s.metrics.connections.Inc()
	s.wg.Go(c.serve)
	return rejectNone
}

// removeConn unregisters a closed connection.
func (s *Server) removeConn(c *conn) {
	s.shares.closeConn(c)
	for _, w := range c.waiters {
		s.abandoned.add(w)
	}
	s.mu.Lock()
	s.conns.Remove(&c.node)
	c.limit.Release()
	s.mu.Unlock()
	s.metrics.connections.Dec()
}

// Close shuts the server down gracefully. It stops accepting connections and reading requests, completes waiting
// fetches immediately, sends all pending responses and closes the connections. If ctx is done first, it force-closes
// the remaining connections and returns an error. Every call waits for all the server's goroutines to exit.
func (s *Server) Close(ctx context.Context) error {
	s.mu.Lock()
	s.closing.Store(true)
	for ln := range s.listeners {
		_ = ln.Close()
	}
	all := slices.Collect(s.conns.All())
	s.mu.Unlock()
	for _, c := range all {
		c.beginShutdown()
	}
	s.stopServing()
	done := make(chan struct{})
	var waiter sync.WaitGroup
	waiter.Go(func() {
		s.wg.Wait()
		close(done)
	})
	var err error
	select {
	case <-done:
	case <-ctx.Done():
		s.mu.Lock()
		left := slices.Collect(s.conns.All())
		s.mu.Unlock()
		err = fmt.Errorf("kafkaproto: force-closed %d connections with requests in flight: %w",
			len(left), context.Cause(ctx))
		s.cancel()
		for _, c := range left {
			c.abort(ErrServerClosed)
		}
	}
	waiter.Wait()
	s.cancel()
	return err
}

// SetSuspended disconnects all clients and rejects new ones while suspended is true, so that they use other brokers.
// It does not wait for requests in flight.
func (s *Server) SetSuspended(suspended bool) {
	s.suspended.Store(suspended)
	if !suspended {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns.All() {
		s.wg.Go(func() { reset(c.nc); c.close(ErrServerClosed) }) // abandoning a request can wait for a shard's lock
	}
}
