package felixproto

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/internal/delivery"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/stall"
	"github.com/felixlog/felix/internal/udp"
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

// Server serves the native protocol on one or more UDP sockets.
type Server struct {
	opts        Options
	logger      *zap.Logger
	peerLog     *zap.Logger // rate-limited, for messages that a client can trigger
	metrics     *metrics
	connLimiter *connlimit.Limiter
	caches      *cache.Store
	delivery    *delivery.Manager
	states      *cache.States

	readSlots     chan struct{}  // semaphore that limits concurrent log reads
	connMemory    *budget.Budget // connections, streams and subscriptions
	windowMemory  *budget.Budget // growth of the connections' receive windows
	frameMemory   *budget.Pool   // large request frames and large responses
	forwardMemory *budget.Budget // requests that are held or forwarded

	syncGroup singleflight.Group // for Options.SyncMetadata
	syncs     atomic.Uint64      // completed calls to it

	subscriptionIDs atomic.Uint64
	connectionIDs   atomic.Uint64

	forwards     forwardGate
	closeLinger  time.Duration // see defaultCloseLinger
	draining     atomic.Bool   // set by Close; new connections and streams are rejected
	suspended    atomic.Bool   // see SetSuspended
	tasks        taskGroup
	stopForwards func() // stops serving other nodes; set by the first Serve in a cluster

	mu         sync.Mutex // guards the fields below
	listeners  map[*listener]struct{}
	conns      map[*conn]struct{}
	sweeping   bool          // the sweep goroutine has been started
	stopSweeps chan struct{} // closed by Close
	closed     chan struct{} // closed when all goroutines have exited
}

// listener is the QUIC listener for one UDP socket.
type listener struct {
	transport *quic.Transport
	quic      *quic.Listener
}

// New returns a server. Call Serve to accept connections.
func New(opts Options) (*Server, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	logger := opts.Logger.Named("felixproto")
	share := opts.MemoryBudget / 4
	frames := opts.Memory.ShareOr(budget.NativeFrames, share)
	projections := opts.Memory.ShareOr(budget.Projections, opts.MemoryBudget)
	s := &Server{
		opts: opts, logger: logger,
		peerLog: logger.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
			return zapcore.NewSamplerWithOptions(core, time.Second, 5, 1000)
		})),
		connLimiter: connlimit.New(connlimit.Options{Max: opts.MaxConnections, MaxPerIP: opts.MaxConnectionsPerAddress}),
		states: cache.NewStates(cache.Options{
			Memory: projections, MaxBytes: projections.Limit() / 2, MaxDecodedBytes: opts.MaxDecodedBytes,
		}),
		caches: cache.NewStore(cache.StoreOptions{
			Term: opts.Broker.Term, DiskFull: opts.Broker.DiskFull, Memory: projections, MaxValueBytes: opts.MaxRecord,
			Quotas:        opts.Broker.Accounts(),
			CommitTimeout: opts.AckTimeout, Logger: opts.Logger.Named("cache"), Registerer: opts.Registerer, Now: opts.Now,
		}),
		connMemory:   opts.Memory.Share(budget.NativeConnections),
		windowMemory: opts.Memory.ShareOr(budget.ReceiveWindows, share),
		frameMemory: budget.NewPool(frames, budget.PoolOptions{
			TenantBytes: frames.Limit() / 4 * 3, ConnBytes: frames.Limit() / 2,
			Stall: stall.Policy{Window: opts.frameStallWindow, MinBytes: 64 << 10},
		}),
		listeners:   map[*listener]struct{}{},
		conns:       map[*conn]struct{}{},
		stopSweeps:  make(chan struct{}),
		closed:      make(chan struct{}),
		readSlots:   make(chan struct{}, maxConcurrentReads),
		closeLinger: defaultCloseLinger, forwards: forwardGate{slots: semaphore.NewWeighted(math.MaxInt64)},
	}
	s.delivery = delivery.NewManager(delivery.Options{
		Pool: opts.Pool, QueueMemory: opts.Memory.ShareOr(budget.SubscriberQueues, share),
		ReplayMemory: opts.Memory.ShareOr(budget.Replay, share),
		ReadSlots:    s.readSlots, Go: s.tasks.start,
		QueueBytes: opts.QueueBytes, WriteBytes: opts.WriteBytes,
		EventsPerFrame: opts.EventsPerFrame, BytesPerFrame: opts.BytesPerFrame,
		MaxRecordBytes: opts.MaxRecord, MaxDecodedBytes: opts.MaxDecodedBytes,
		Logger: logger, PeerLogger: s.peerLog, Registerer: opts.Registerer,
	})
	s.forwardMemory = opts.Memory.ShareOr(budget.PublishQueue, share).Child(budget.Unlimited)
	s.metrics = newMetrics(opts.Registerer, s)
	s.subscriptionIDs.Store(1)
	return s, nil
}

// Listen opens a UDP socket and requests the given kernel buffer sizes in bytes.
func Listen(ctx context.Context, addr string, receiveBuffer, sendBuffer int) (*net.UDPConn, error) {
	network := "udp"
	if at, err := netip.ParseAddrPort(addr); err == nil && at.Addr().Is4() {
		network = "udp4"
	}
	var lc net.ListenConfig
	pc, err := lc.ListenPacket(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	socket, ok := pc.(*net.UDPConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("felixproto: %s is not a UDP address", addr), pc.Close())
	}
	// Best effort: smaller buffers only increase packet loss under load.
	_, _ = socket.SetReadBuffer(receiveBuffer), socket.SetWriteBuffer(sendBuffer)
	return socket, nil
}

// Serve accepts connections on socket until Close is called, ctx ends or the socket fails. After Close it returns
// ErrServerClosed. It always closes the socket.
func (s *Server) Serve(ctx context.Context, socket *net.UDPConn) error {
	// Stop quic-go from printing buffer size warnings to the standard logger.
	if err := os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true"); err != nil {
		return errors.Join(err, socket.Close())
	}
	pc, err := udp.New(socket)
	if err != nil {
		return errors.Join(err, socket.Close())
	}
	l := &listener{transport: &quic.Transport{Conn: pc, ConnContext: s.admit}}
	if s.opts.ResetKey != ([32]byte{}) {
		l.transport.StatelessResetKey = (*quic.StatelessResetKey)(&s.opts.ResetKey)
	}
	if l.quic, err = l.transport.Listen(s.tlsConfig(), s.quicConfig()); err != nil {
		return errors.Join(err, socket.Close())
	}
	defer func() { _ = errors.Join(l.transport.Close(), socket.Close()) }()
	if !s.addListener(l) {
		return ErrServerClosed
	}
	defer s.removeListener(l)
	for {
		q, err := l.quic.Accept(ctx)
		if err != nil {
			if s.draining.Load() {
				// Keep the socket open until all connections have been closed.
				<-s.stopSweeps
				return ErrServerClosed
			}
			return fmt.Errorf("accept: %w", err)
		}
		s.startConn(q)
	}
}

// tlsConfig returns a TLS configuration that chooses the ALPN list per client. A QUIC handshake fails if the server
// lists a protocol and the client offers none (RFC 9001, section 8.1), so such clients get an empty list unless
// RequireALPN is set.
func (s *Server) tlsConfig() *tls.Config {
	base := s.opts.TLS.Clone()
	base.MinVersion = tls.VersionTLS13
	base.NextProtos = []string{Protocol}
	noALPN := base.Clone()
	noALPN.NextProtos = nil
	conf := base.Clone()
	getConfig := s.opts.TLS.GetConfigForClient
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		with, without := base, noALPN
		if getConfig != nil {
			custom, err := getConfig(hello)
			if err != nil {
				return nil, err
			}
			if custom != nil {
				with, without = custom.Clone(), custom.Clone()
				with.MinVersion, without.MinVersion = tls.VersionTLS13, tls.VersionTLS13
				with.NextProtos, without.NextProtos = []string{Protocol}, nil
			}
		}
		if len(hello.SupportedProtos) == 0 && !s.opts.RequireALPN {
			return without, nil
		}
		if !slices.Contains(hello.SupportedProtos, Protocol) {
			s.metrics.handshakeFailed.Inc()
		}
		return with, nil
	}
	return conf
}

func (s *Server) quicConfig() *quic.Config {
	o := &s.opts
	return &quic.Config{
		Versions:                       []quic.Version{quic.Version1},
		MaxIdleTimeout:                 o.IdleTimeout,
		InitialPacketSize:              udp.SafePayloadBytes,
		DisablePathMTUDiscovery:        !o.MTUDiscovery,
		EnableDatagrams:                true, // for clients' restart probes, which are never read
		KeepAlivePeriod:                o.KeepAlive,
		InitialStreamReceiveWindow:     uint64(o.StreamWindow),
		MaxStreamReceiveWindow:         uint64(o.MaxStreamWindow),
		InitialConnectionReceiveWindow: uint64(o.ConnectionWindow),
		MaxConnectionReceiveWindow:     uint64(o.MaxConnWindow),
		AllowConnectionWindowIncrease:  s.allowWindowIncrease,
		MaxIncomingStreams:             int64(o.MaxStreams),
		MaxIncomingUniStreams:          int64(o.MaxStreams),
	}
}

// admissionKey is the context key for a connection's admission.
type admissionKey struct{}

// admission tracks a connection's resources from its first packet until its context ends.
type admission struct {
	// conn is set when the handshake completes.
	conn atomic.Pointer[conn]
	// windowGrowth is the number of bytes charged to Server.windowMemory.
	windowGrowth atomic.Int64
}

// admit applies the connection limits before the handshake. If it returns an error, the client receives
// CONNECTION_REFUSED.
func (s *Server) admit(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	if s.draining.Load() || s.suspended.Load() {
		return nil, ErrServerClosed
	}
	ip := connlimit.IP(info.RemoteAddr)
	if err := s.connLimiter.Acquire(ip); err != nil {
		reason := "limit"
		if errors.Is(err, connlimit.ErrPerIPLimit) {
			reason = "per_ip_limit"
		}
		s.metrics.rejected.WithLabelValues(reason).Inc()
		return nil, err
	}
	if !s.connMemory.TryAcquire(connMemoryBytes) {
		s.connLimiter.Release(ip)
		s.metrics.rejected.WithLabelValues("limit").Inc()
		return nil, connlimit.ErrTotalLimit
	}
	a := &admission{}
	context.AfterFunc(ctx, func() {
		s.connMemory.Release(connMemoryBytes)
		s.windowMemory.Release(a.windowGrowth.Swap(0))
		s.connLimiter.Release(ip)
	})
	return context.WithValue(ctx, admissionKey{}, a), nil
}

// allowWindowIncrease lets an authenticated connection's receive window grow by delta bytes if the memory budget
// allows it.
func (s *Server) allowWindowIncrease(q *quic.Conn, delta uint64) bool {
	a, ok := q.Context().Value(admissionKey{}).(*admission)
	if !ok {
		return false
	}
	c := a.conn.Load()
	if c == nil || !c.authenticated.Load() || !s.windowMemory.TryAcquire(int64(delta)) {
		return false
	}
	a.windowGrowth.Add(int64(delta))
	if q.Context().Err() != nil {
		s.windowMemory.Release(a.windowGrowth.Swap(0)) // the connection closed concurrently
	}
	return true
}

func (s *Server) addListener(l *listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining.Load() {
		return false
	}
	s.listeners[l] = struct{}{}
	if !s.sweeping {
		s.sweeping = true
		s.tasks.start(s.sweep)
		if s.clustered() {
			s.stopForwards = s.opts.Peers.Handle(forwardService, s.handleForward)
		}
	}
	return true
}

func (s *Server) listenerList() []*listener {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.listeners))
}

func (s *Server) removeListener(l *listener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.listeners, l)
}

// startConn starts serving a connection after its handshake, or closes it if the server is shutting down.
func (s *Server) startConn(q *quic.Conn) {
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

// sweepInterval is how often the server checks for overdue acks, revocations and deleted streams.
const sweepInterval = time.Second

// sweep periodically resets streams with an overdue ack, which would block all later ordered acks. It also discards
// the cached state of deleted topics, and loads caches after a leadership change.
func (s *Server) sweep() {
	t := time.NewTicker(sweepInterval)
	defer t.Stop()
	var accessVersion uint64
	for changed := s.opts.Broker.LeadershipChanged(); ; {
		select {
		case <-s.stopSweeps:
			return
		case <-changed:
			changed = nil // handled by the next tick
		case <-t.C:
			accessVersion = s.checkGuards(accessVersion)
			if changed == nil && s.clustered() {
				changed = s.opts.Broker.LeadershipChanged()
				s.loadLedCaches()
			}
			now := s.opts.Now()
			for _, c := range s.connList() {
				c.abortOverdueStreams(now)
			}
			s.caches.Retain(context.Background(), func(id ids.ShardID) bool {
				return s.opts.Broker.Image().TopicByID(id.Topic) != nil // an older image could miss a new cache
			})
			s.states.Retain(s.leads)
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
	s.drainForwards(ctx)
	wg.Wait()
	close(s.stopSweeps)
	// Do not hold s.mu here: closing a listener blocks until pending handshakes end.
	for _, l := range s.listenerList() {
		_ = l.quic.Close()
	}
	if s.stopForwards != nil {
		s.stopForwards()
	}
	s.caches.Close(ctx)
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
