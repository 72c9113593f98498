package felixproto

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"go.uber.org/zap"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/udp"
)

// Listener is a UDP socket and an optional TCP listener with the same address.
type Listener struct {
	udp net.PacketConn
	tcp net.Listener // nil if disabled
}

// Listen binds addr and requests the given kernel buffer sizes, in bytes, for the UDP socket.
func Listen(ctx context.Context, addr string, withTCP bool, receiveBuffer, sendBuffer int) (*Listener, error) {
	socket, tcp, err := transport.Listen(ctx, addr, withTCP)
	if err != nil {
		return nil, err
	}
	if c, ok := socket.(*net.UDPConn); ok {
		// Best effort: smaller buffers only increase packet loss under load.
		_, _ = c.SetReadBuffer(receiveBuffer), c.SetWriteBuffer(sendBuffer)
	}
	return &Listener{socket, tcp}, nil
}

// Addr returns the address of the UDP socket.
func (l *Listener) Addr() net.Addr { return l.udp.LocalAddr() }

// Close closes the sockets. It may be called more than once, and on a nil Listener.
func (l *Listener) Close() {
	if l == nil {
		return
	}
	_ = l.udp.Close()
	if l.tcp != nil {
		_ = l.tcp.Close()
	}
}

// Serve accepts connections on l until Close is called, ctx ends or the UDP socket fails. After Close it returns
// ErrServerClosed. It always closes l.
func (s *Server) Serve(ctx context.Context, l *Listener) error {
	defer l.Close()
	// Stop quic-go from printing buffer size warnings to the standard logger.
	if err := os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true"); err != nil {
		return err
	}
	pc, err := udp.New(l.udp)
	if err != nil {
		return err
	}
	endpoint := &quic.Transport{Conn: pc}
	endpoint.ConnContext = func(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
		return s.admit(ctx, info.RemoteAddr)
	}
	// A Retry costs a round trip, but forged source addresses could otherwise evict other clients (RFC 9000, 8.1.2).
	endpoint.VerifySourceAddress = func(net.Addr) bool {
		return s.connLimiter.Unauthenticated() >= min(retryThreshold, s.opts.MaxConnections/2)
	}
	if s.opts.ResetKey != ([32]byte{}) {
		endpoint.StatelessResetKey = (*quic.StatelessResetKey)(&s.opts.ResetKey)
	}
	ln, err := endpoint.Listen(s.tlsConfig(), s.quicConfig())
	if err != nil {
		return err
	}
	defer func() { _ = endpoint.Close() }()
	if !s.addListener(ln) {
		return ErrServerClosed
	}
	defer s.removeListener(ln)
	if l.tcp != nil {
		var serving sync.WaitGroup
		defer serving.Wait()
		ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
		defer stop()
		serving.Go(func() { s.tcp.Serve(ctx, l.tcp) })
	}
	return s.acceptQUIC(ctx, ln)
}

func (s *Server) acceptQUIC(ctx context.Context, ln *quic.Listener) error {
	for {
		q, err := ln.Accept(ctx)
		if err != nil {
			if s.draining.Load() {
				// Keep the sockets open until all connections have been closed.
				<-s.stopSweeps
				return ErrServerClosed
			}
			return fmt.Errorf("accept: %w", err)
		}
		s.startConn(transport.QUIC(q))
	}
}

const (
	minHandshakeTimeout = 10 * time.Second
	// retryThreshold is the number of unauthenticated connections from which QUIC clients must prove their address.
	retryThreshold = 64
)

func (s *Server) newTCPServer() *transport.TCPServer {
	o := &s.opts
	return transport.NewTCPServer(transport.ServerOptions{
		TCPOptions: transport.TCPOptions{
			TLS: s.tlsConfig(), IdleTimeout: o.IdleTimeout, KeepAlive: o.KeepAlive, MaxStreams: maxStreams,
			HandshakeTimeout: max(o.AuthTimeout, minHandshakeTimeout),
		},
		MaxSockets: o.MaxSockets, Memory: s.connMemory,
		Admit: s.admit, Handle: s.startConn,
		OnReject: func(reason string) {
			s.metrics.socketsRejected.WithLabelValues(reason).Inc()
			if reason == "socket_limit" {
				s.peerLog.Warn("native TCP socket limit reached; raise it with ulimit -n", zap.Int("limit", o.MaxSockets))
			}
		},
	})
}

var errNoProtocol = errors.New("felixproto: the client did not offer " + Protocol)

// tlsConfig returns a TLS configuration that chooses the ALPN list per client. A QUIC handshake fails if the server
// lists a protocol and the client offers none (RFC 9001, section 8.1), so such clients get an empty list unless
// RequireALPN is set.
func (s *Server) tlsConfig() *tls.Config {
	base := s.opts.TLS.Clone()
	base.MinVersion, base.DynamicRecordSizingDisabled = tls.VersionTLS13, true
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
				with.DynamicRecordSizingDisabled, without.DynamicRecordSizingDisabled = true, true
				with.NextProtos, without.NextProtos = []string{Protocol}, nil
			}
		}
		if len(hello.SupportedProtos) == 0 && !s.opts.RequireALPN {
			return without, nil
		}
		if !slices.Contains(hello.SupportedProtos, Protocol) {
			s.metrics.handshakeFailed.Inc()
			if hello.Conn.RemoteAddr().Network() == "tcp" {
				return nil, errNoProtocol // crypto/tls accepts an empty list, and http/1.1 in some cases
			}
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
		InitialStreamReceiveWindow:     initialStreamWindowBytes,
		MaxStreamReceiveWindow:         maxWindowBytes,
		InitialConnectionReceiveWindow: initialConnWindowBytes,
		MaxConnectionReceiveWindow:     maxWindowBytes,
		AllowConnectionWindowIncrease:  s.allowWindowIncrease,
		MaxIncomingStreams:             maxStreams,
		MaxIncomingUniStreams:          maxStreams,
	}
}

// admissionKey is the context key for a connection's admission.
type admissionKey struct{}

// admission tracks a connection's resources from its first packet until its context ends.
type admission struct {
	slot    *connlimit.Slot
	evicted atomic.Bool
	// conn is set when the handshake completes.
	conn atomic.Pointer[conn]
	// windowGrowth is the number of bytes charged to Server.windowMemory.
	windowGrowth atomic.Int64
}

// admit applies the connection limits. If it returns an error, a QUIC client receives CONNECTION_REFUSED before the
// handshake.
func (s *Server) admit(ctx context.Context, remote net.Addr) (context.Context, error) {
	if s.draining.Load() || s.suspended.Load() {
		return nil, ErrServerClosed
	}
	a, ip := &admission{}, connlimit.IP(remote)
	if s.countEvicted(ip, 0) > 0 {
		// A QUIC handshake cannot be aborted, so an evicted one keeps its memory until it times out. Its source could
		// otherwise accumulate any number of them.
		s.metrics.rejected.WithLabelValues("limit").Inc()
		return nil, connlimit.ErrTotalLimit
	}
	var err error
	a.slot, err = s.connLimiter.Acquire(ip, connMemoryBytes, func() {
		s.metrics.rejected.WithLabelValues("evicted_at_limit").Inc()
		a.evicted.Store(true)
		if c := a.conn.Load(); c != nil {
			s.tasks.start(c.closeEvicted)
		} else {
			s.countEvicted(ip, 1)
			context.AfterFunc(ctx, func() { s.countEvicted(ip, -1) })
		}
	})
	if err != nil {
		reason := "limit"
		if errors.Is(err, connlimit.ErrPerIPLimit) {
			reason = "per_ip_limit"
		}
		s.metrics.rejected.WithLabelValues(reason).Inc()
		return nil, err
	}
	context.AfterFunc(ctx, func() {
		s.windowMemory.Release(a.windowGrowth.Swap(0))
		a.slot.Release()
	})
	return context.WithValue(ctx, admissionKey{}, a), nil
}

// countEvicted adds delta to the number of evicted handshakes from the source of ip that have not ended, and returns
// it.
func (s *Server) countEvicted(ip netip.Addr, delta int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	source := connlimit.Source(ip)
	n := s.evictedHandshakes[source] + delta
	if s.evictedHandshakes[source] = n; n == 0 {
		delete(s.evictedHandshakes, source)
	}
	return n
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
