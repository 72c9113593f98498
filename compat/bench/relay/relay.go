// Package relay is a minimal native protocol server that forwards every publish to all subscribers. It has no
// storage, authentication or metrics.
//
// It uses the same transports, windows, sockets, framing and per-subscriber write queues as Felix, so the native
// benchmarks use it as a baseline for transport cost.
package relay

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/compat/bench/internal/native"
	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/udp"
)

// These match Felix's defaults, except that no memory budget limits window growth.
const (
	streamWindow     = 256 << 10
	connectionWindow = 1 << 20
	maxWindow        = 16 << 20
	maxStreams       = 1024
	socketBytes      = 8 << 20
	// largestPacket is quic-go's fixed maximum packet size.
	largestPacket = 1452
	// writeBytes is the size up to which frames are coalesced into one write.
	writeBytes = 64 << 10
)

// Server forwards publishes to subscribers over QUIC and TCP.
type Server struct {
	endpoint *quic.Transport
	tcp      net.Listener
	tls      *tls.Config
	listener *quic.Listener
	wg       sync.WaitGroup

	mu   sync.Mutex
	subs []*subscriber // guarded by mu; copy-on-write
	next atomic.Uint64 // subscription ids
}

// Options overrides transport settings to measure their effect. The zero value matches Felix.
type Options struct {
	PlainSocket  bool // disable UDP_GRO
	SocketBytes  int  // socket send and receive buffer size
	WindowBytes  int  // maximum flow control window
	LargePackets bool // start at the largest packet size, without path MTU discovery
}

// Listen returns a Server bound to addr.
func Listen(addr string, cert tls.Certificate, opts Options) (*Server, error) {
	socket, tcp, err := transport.Listen(context.Background(), addr, true)
	if err != nil {
		return nil, err
	}
	buffers := cmp.Or(opts.SocketBytes, socketBytes)
	if c, ok := socket.(*net.UDPConn); ok {
		_, _ = c.SetReadBuffer(buffers), c.SetWriteBuffer(buffers)
	}
	pc := socket
	if !opts.PlainSocket {
		if pc, err = udp.New(socket); err != nil {
			return nil, errors.Join(err, socket.Close(), tcp.Close())
		}
	}
	s := &Server{endpoint: &quic.Transport{Conn: pc}, tcp: tcp, tls: &tls.Config{
		Certificates: []tls.Certificate{cert}, NextProtos: []string{native.Protocol}, MinVersion: tls.VersionTLS13,
	}}
	window := uint64(cmp.Or(opts.WindowBytes, maxWindow))
	conf := &quic.Config{
		Versions: []quic.Version{quic.Version1}, MaxIdleTimeout: 6 * time.Second, KeepAlivePeriod: 2 * time.Second,
		InitialStreamReceiveWindow: min(streamWindow, window), MaxStreamReceiveWindow: window,
		InitialConnectionReceiveWindow: min(connectionWindow, window), MaxConnectionReceiveWindow: window,
		MaxIncomingStreams: maxStreams, MaxIncomingUniStreams: maxStreams,
	}
	if opts.LargePackets {
		conf.InitialPacketSize, conf.DisablePathMTUDiscovery = largestPacket, true
	}
	s.listener, err = s.endpoint.Listen(s.tls, conf)
	if err != nil {
		return nil, errors.Join(err, socket.Close(), tcp.Close())
	}
	return s, nil
}

// Addr returns the listener's address.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Serve accepts connections until ctx is done, in which case it returns nil.
func (s *Server) Serve(ctx context.Context) error {
	defer s.wg.Wait()
	serving, stop := context.WithCancel(ctx)
	defer stop()
	handle := func(conn transport.Conn) { s.wg.Go(func() { s.connection(conn) }) }
	tcp := transport.NewTCPServer(transport.ServerOptions{TCPOptions: transport.TCPOptions{TLS: s.tls}, Handle: handle})
	s.wg.Go(func() { tcp.Serve(serving, s.tcp) })
	for {
		conn, err := s.listener.Accept(ctx)
		if err != nil {
			_ = errors.Join(s.listener.Close(), s.endpoint.Close(), s.endpoint.Conn.Close())
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		handle(transport.QUIC(conn))
	}
}

// connection serves each stream of conn in a new goroutine until conn closes.
func (s *Server) connection(conn transport.Conn) {
	for {
		q, err := conn.AcceptStream(conn.Context())
		if err != nil {
			return
		}
		s.wg.Go(func() {
			_ = s.stream(conn, q) // any error just closes the stream
			q.CancelRead(1)
			q.CancelWrite(1)
		})
	}
}

// stream handles the requests on one stream. It always returns a non-nil error.
func (s *Server) stream(conn transport.Conn, q transport.Stream) error {
	in := native.NewReader(q)
	var ack []byte
	for {
		h, payload, err := in.Next()
		if err != nil {
			return err
		}
		switch layout, _ := h.Flags.Layout(); layout {
		case wire.LayoutJSON:
			if err := s.message(conn, q, payload); err != nil {
				return err
			}
		case wire.LayoutPublish:
			id, events, err := parsePublish(h.Flags, payload)
			if err != nil {
				return err
			}
			s.publish(events)
			if h.Flags.Has(wire.FlagAcked) {
				ack = wire.AppendPublishAck(ack[:0], &wire.PublishAck{RequestID: id}, h.Flags)
				if _, err := q.Write(ack); err != nil {
					return err
				}
			}
		default:
			return fmt.Errorf("unexpected frame flags 0x%04x", uint16(h.Flags))
		}
	}
}

// message handles an auth or subscribe request.
func (s *Server) message(conn transport.Conn, q transport.Stream, payload []byte) error {
	m, err := wire.ParseRequest(payload)
	if err != nil {
		return err
	}
	switch m.(type) {
	case *wire.Auth:
		_, err = q.Write(wire.AppendMessage(nil, &wire.AuthOK{}))
		return err
	case *wire.Subscribe:
		return s.subscribe(conn, q)
	default:
		return fmt.Errorf("unexpected request %T", m)
	}
}

// parsePublish returns the request ID and the still-encoded payload list, which event frames can reuse as is.
func parsePublish(flags wire.Flags, b []byte) (id uint64, events []byte, err error) {
	short := errors.New("truncated publish")
	if flags.Has(wire.FlagAcked) {
		if len(b) < 9 {
			return 0, nil, short
		}
		id, b = binary.BigEndian.Uint64(b), b[9:]
	}
	for range 3 { // tenant, namespace, stream
		if len(b) < 2 || len(b) < 2+int(binary.BigEndian.Uint16(b)) {
			return 0, nil, short
		}
		b = b[2+int(binary.BigEndian.Uint16(b)):]
	}
	if len(b) < 4 {
		return 0, nil, short
	}
	return id, b, nil
}
