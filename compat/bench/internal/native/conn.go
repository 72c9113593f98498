// Package native is a minimal native protocol client for QUIC and TCP.
package native

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/udp"
)

const (
	// Protocol is the ALPN protocol name.
	Protocol = "felix/1"
	// Tenant is the tenant of a server in development mode.
	Tenant = "default"
	// Namespace is the namespace of a server in development mode.
	Namespace = "default"
	// socketBytes is the requested size of the socket's send and receive buffers.
	socketBytes = 8 << 20
	// setupTimeout limits connecting, authenticating and subscribing.
	setupTimeout = 30 * time.Second

	flags    = wire.Flags(0x1FFF)
	features = wire.FeatureErrorCodes | wire.FeaturePublishPipeline | wire.FeatureAckOnCommit | wire.FeatureSubscriptionLagged | wire.FeatureSubscribeQueue
)

// Target holds a server's address and the credentials for it.
type Target struct {
	Addr      string `json:"addr"`
	CAFile    string `json:"ca_file"`
	TokenFile string `json:"token_file"`
	TCP       bool   `json:"tcp,omitempty"` // use TCP instead of QUIC
}

// Conn is a connection with its own sockets.
type Conn struct {
	token    string
	endpoint *quic.Transport // nil over TCP
	q        transport.Conn
}

// Dial connects to the target.
func (t Target) Dial(ctx context.Context) (*Conn, error) {
	pem, err := os.ReadFile(t.CAFile)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("no certificate in %s", t.CAFile)
	}
	token, err := os.ReadFile(t.TokenFile)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	conf := &tls.Config{
		RootCAs: roots, ServerName: "localhost", NextProtos: []string{Protocol},
		MinVersion: tls.VersionTLS13,
	}
	c := &Conn{token: strings.TrimSpace(string(token))}
	if t.TCP {
		c.q, err = transport.DialTCP(ctx, t.Addr, transport.TCPOptions{TLS: conf})
	} else {
		err = c.dialQUIC(ctx, t.Addr, conf)
	}
	if err != nil {
		return nil, errors.Join(err, c.closeSocket())
	}
	return c, nil
}

// dialQUIC connects from a new socket with UDP_GRO.
func (c *Conn) dialQUIC(ctx context.Context, addr string, conf *tls.Config) error {
	remote, err := net.ResolveUDPAddr("udp4", addr)
	if err != nil {
		return err
	}
	socket, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return err
	}
	_, _ = socket.SetReadBuffer(socketBytes), socket.SetWriteBuffer(socketBytes)
	pc, err := udp.New(socket)
	if err != nil {
		return errors.Join(err, socket.Close())
	}
	c.endpoint = &quic.Transport{Conn: pc}
	q, err := c.endpoint.Dial(ctx, remote, conf, &quic.Config{
		Versions: []quic.Version{quic.Version1}, KeepAlivePeriod: 2 * time.Second, MaxIdleTimeout: 6 * time.Second,
		MaxIncomingUniStreams:      1024,
		InitialStreamReceiveWindow: 16 << 20, MaxStreamReceiveWindow: 16 << 20,
		InitialConnectionReceiveWindow: 24 << 20, MaxConnectionReceiveWindow: 24 << 20,
	})
	c.q = transport.QUIC(q)
	return err
}

func (c *Conn) closeSocket() error {
	if c.endpoint == nil {
		return nil
	}
	return errors.Join(c.endpoint.Close(), c.endpoint.Conn.Close())
}

// Close closes the connection and its sockets.
func (c *Conn) Close() error { return errors.Join(c.q.CloseWithError(0, ""), c.closeSocket()) }

// Stream is an authenticated request stream.
type Stream struct {
	q  transport.Stream
	in *frameReader
}

// Open opens a stream and authenticates it.
func (c *Conn) Open(ctx context.Context) (*Stream, error) {
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	q, err := c.q.OpenStreamSync(ctx)
	if err != nil {
		return nil, err
	}
	s := &Stream{q: q, in: newFrameReader(q)}
	auth := &wire.Auth{TenantID: Tenant, Token: c.token, ClientFlags: wire.Some(flags)}
	auth.SetFeatures(features)
	m, err := s.roundTrip(auth)
	if err != nil {
		return nil, err
	}
	if _, ok := m.(*wire.AuthOK); !ok {
		return nil, fmt.Errorf("unexpected auth response %T %+v", m, m)
	}
	return s, nil
}

// roundTrip sends a message and reads the response.
func (s *Stream) roundTrip(m wire.Message) (wire.Message, error) {
	if _, err := s.q.Write(wire.AppendMessage(nil, m)); err != nil {
		return nil, err
	}
	_ = s.q.SetReadDeadline(time.Now().Add(setupTimeout))
	defer func() { _ = s.q.SetReadDeadline(time.Time{}) }()
	return s.in.message()
}

// Write sends frames.
func (s *Stream) Write(b []byte) error {
	_, err := s.q.Write(b)
	return err
}

// Acks reads acknowledgements until the stream fails or a publish is rejected.
func (s *Stream) Acks() error {
	for {
		h, payload, err := s.in.next()
		if err != nil {
			return err
		}
		a, err := wire.ParsePublishAck(h.Flags, payload)
		if err != nil {
			return err
		}
		if a.Failed {
			return fmt.Errorf("publish rejected: %s %s", a.Message, a.Reason)
		}
	}
}

// AppendPublish appends a publish frame to dst. id is used only if acked is set.
func AppendPublish(dst []byte, stream string, id uint64, acked bool, payloads ...[]byte) ([]byte, error) {
	p := wire.BinaryPublish{
		RequestID: id, TenantID: []byte(Tenant), Namespace: []byte(Namespace), Stream: []byte(stream),
		Payloads: wire.MakePayloads(payloads...),
	}
	if acked {
		p.Ack = wire.AckPerBatch
	}
	return wire.AppendBinaryPublish(dst, &p)
}

// Subscription is a stream of events.
type Subscription struct{ in *frameReader }

// queueCapacity is the requested subscriber queue size in batches, the maximum that Felix allows.
const queueCapacity = 4096

// Subscribe subscribes to a stream at its latest offset.
func (c *Conn) Subscribe(ctx context.Context, stream string) (*Subscription, error) {
	s, err := c.Open(ctx)
	if err != nil {
		return nil, err
	}
	m, err := s.roundTrip(&wire.Subscribe{
		StreamScope:   wire.StreamScope{TenantID: Tenant, Namespace: Namespace, Stream: stream},
		Start:         wire.Start{Kind: wire.StartLatest},
		QueueCapacity: wire.Some(uint32(queueCapacity)),
	})
	if err != nil {
		return nil, err
	}
	if _, ok := m.(*wire.Subscribed); !ok {
		return nil, fmt.Errorf("unexpected subscribe response %T %+v", m, m)
	}
	if err := s.q.Close(); err != nil {
		return nil, err
	}
	s.q.CancelRead(0)
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	q, err := c.q.AcceptUniStream(ctx)
	if err != nil {
		return nil, err
	}
	sub := &Subscription{newFrameReader(q)}
	m, err = sub.in.message()
	if err != nil {
		return nil, err
	}
	if _, ok := m.(*wire.EventStreamHello); !ok {
		return nil, fmt.Errorf("an event stream begins with %T %+v", m, m)
	}
	return sub, nil
}

// Next returns the next batch of events, which is valid until the next call.
func (s *Subscription) Next() (wire.EventBatch, error) {
	h, payload, err := s.in.next()
	if err != nil {
		return wire.EventBatch{}, err
	}
	if h.Flags == 0 {
		return wire.EventBatch{}, fmt.Errorf("the subscription ended: %.300s", payload)
	}
	return wire.ParseEventBatch(h.Flags, payload)
}
