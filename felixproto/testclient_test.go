package felixproto

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// testConn is a minimal client connection that lets tests send raw frames.
type testConn struct {
	t  testing.TB
	q  transport.Conn
	mu sync.Mutex
	// events holds the accepted event streams by subscription ID.
	events map[uint64]*eventReader
}

func (r *testServer) dial(change ...func(*tls.Config)) (*testConn, error) {
	conf := &tls.Config{RootCAs: r.roots, ServerName: "localhost"}
	conf.NextProtos = []string{Protocol}
	for _, f := range change {
		f(conf)
	}
	// An unread stream must not exhaust the connection window.
	return r.dialWith(conf, 1<<20, 8<<20, 1024)
}

// dialWith connects over the transport under test, with the given receive windows and limit on event streams.
func (r *testServer) dialWith(conf *tls.Config, streamWindow, connWindow, eventStreams int) (*testConn, error) {
	ctx, cancel := context.WithTimeout(memnet.Context(r.t), time.Minute)
	defer cancel()
	var q transport.Conn
	var err error
	if testutil.OverTCP() {
		q, err = transport.DialTCP(ctx, r.addr.String(), transport.TCPOptions{
			TLS: conf, HandshakeTimeout: time.Minute, IdleTimeout: time.Minute, MaxStreams: eventStreams,
			ReceiveBufferBytes: streamWindow / 2, // Linux doubles it
		})
	} else {
		var raw *quic.Conn
		raw, err = r.newEndpoint().Dial(ctx, r.addr, conf, &quic.Config{
			HandshakeIdleTimeout: time.Minute, MaxIdleTimeout: time.Minute, KeepAlivePeriod: time.Second,
			MaxIncomingUniStreams:      int64(eventStreams),
			InitialStreamReceiveWindow: uint64(streamWindow), MaxStreamReceiveWindow: uint64(streamWindow),
			InitialConnectionReceiveWindow: uint64(connWindow), MaxConnectionReceiveWindow: uint64(connWindow),
		})
		q = transport.QUIC(raw)
	}
	if err != nil {
		return nil, err
	}
	c := &testConn{t: r.t, q: q, events: map[uint64]*eventReader{}}
	r.t.Cleanup(func() { _ = q.CloseWithError(0, "") })
	return c, nil
}

// newEndpoint returns a client's QUIC endpoint, which is closed when the test ends.
func (r *testServer) newEndpoint() *quic.Transport {
	ctx := memnet.Context(r.t)
	socket, err := network.BinderOr(ctx, &net.ListenConfig{}).ListenPacket(ctx, "udp4", "127.0.0.1:0")
	must(r.t, err)
	endpoint := &quic.Transport{Conn: socket}
	r.t.Cleanup(func() { _, _ = endpoint.Close(), socket.Close() })
	return endpoint
}

func (r *testServer) connect() *testConn {
	r.t.Helper()
	c, err := r.dial()
	must(r.t, err)
	return c
}

// testStream is the client side of a bidirectional stream.
type testStream struct {
	t  testing.TB
	c  *testConn
	q  transport.Stream
	ok *wire.AuthOK
}

func (c *testConn) openUnauthenticated() *testStream {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	q, err := c.q.OpenStreamSync(ctx)
	must(c.t, err)
	return &testStream{t: c.t, c: c, q: q}
}

// open opens a stream and authenticates it for tenant t1 with the default features.
func (c *testConn) open(token string) *testStream {
	return c.openAs("t1", token, defaultFlags, defaultFeatures)
}

// openAs opens a stream and authenticates it with the given tenant, token and capabilities.
func (c *testConn) openAs(tenant, token string, flags wire.Flags, features wire.Features) *testStream {
	c.t.Helper()
	s := c.openUnauthenticated()
	a := &wire.Auth{TenantID: tenant, Token: token, ClientFlags: wire.Some(flags)}
	a.SetFeatures(features)
	s.send(a)
	s.ok = expect[*wire.AuthOK](s)
	return s
}

func (s *testStream) send(m wire.Message) {
	s.t.Helper()
	s.write(wire.AppendMessage(nil, m))
}

func (s *testStream) write(b []byte) {
	s.t.Helper()
	_, err := s.q.Write(b)
	must(s.t, err)
}

// frame reads the next frame.
func (s *testStream) frame() (wire.Header, []byte, error) {
	_ = s.q.SetReadDeadline(time.Now().Add(5 * time.Minute)) // longer than any wait on fake time
	return wire.ReadFrame(s.q, nil, wire.DefaultMaxFrameBytes)
}

// message reads a JSON frame.
func (s *testStream) message() wire.Message {
	s.t.Helper()
	h, payload, err := s.frame()
	must(s.t, err)
	if h.Flags != 0 {
		s.t.Fatalf("got a frame with flags %v, want a message", h.Flags)
	}
	m, err := wire.ParseReply(payload)
	must(s.t, err)
	return m
}

// expect reads the next JSON response and fails the test unless it has type M.
func expect[M wire.Message](s *testStream) M {
	s.t.Helper()
	m := s.message()
	want, ok := m.(M)
	if !ok {
		s.t.Fatalf("got %T %+v, want %T", m, m, want)
	}
	return want
}

// ack reads a binary publish ack.
func (s *testStream) ack() wire.PublishAck {
	s.t.Helper()
	h, payload, err := s.frame()
	must(s.t, err)
	a, err := wire.ParsePublishAck(h.Flags, payload)
	must(s.t, err)
	return a
}

// expectEnd checks that the server ends the stream without sending another frame.
func (s *testStream) expectEnd() {
	s.t.Helper()
	h, payload, err := s.frame()
	var reset *transport.StreamError
	if !errors.Is(err, io.EOF) && !errors.As(err, &reset) {
		s.t.Fatalf("got %v %q %v, want the end of the stream", h, payload, err)
	}
}

func (s *testStream) publish(id uint64, stream string, payloads ...string) {
	s.t.Helper()
	s.publishAs(&wire.BinaryPublish{RequestID: id, Ack: wire.AckPerBatch, Stream: []byte(stream)}, payloads...)
}

// publishAs sends p as a binary publish, filling in the default tenant, the namespace and the payloads.
func (s *testStream) publishAs(p *wire.BinaryPublish, payloads ...string) {
	s.t.Helper()
	list := make([][]byte, len(payloads))
	for i, v := range payloads {
		list[i] = []byte(v)
	}
	if p.TenantID == nil {
		p.TenantID = []byte("t1")
	}
	p.Namespace, p.Payloads = []byte("default"), wire.MakePayloads(list...)
	b, err := wire.AppendBinaryPublish(nil, p)
	must(s.t, err)
	s.write(b)
}

// eventReader is the client side of a subscription's event stream.
type eventReader struct {
	t        testing.TB
	q        transport.ReceiveStream
	id       uint64
	buffered []wire.Event // events of the last batch that next has not yet returned
}

// eventStream waits for the event stream of a subscription.
func (c *testConn) eventStream(id uint64) *eventReader {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.events[id] == nil {
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
		q, err := c.q.AcceptUniStream(ctx)
		cancel()
		must(c.t, err)
		_ = q.SetReadDeadline(time.Now().Add(time.Minute))
		_, payload, err := wire.ReadFrame(q, nil, wire.DefaultMaxFrameBytes)
		must(c.t, err)
		m, err := wire.ParseReply(payload)
		must(c.t, err)
		hello, ok := m.(*wire.EventStreamHello)
		if !ok {
			c.t.Fatalf("first frame of an event stream is %T", m)
		}
		c.events[hello.SubscriptionID] = &eventReader{t: c.t, q: q, id: hello.SubscriptionID}
	}
	return c.events[id]
}

// batch reads the next event batch, or the last message of the stream.
func (e *eventReader) batch() (*wire.EventBatch, wire.Message, error) {
	_ = e.q.SetReadDeadline(time.Now().Add(time.Minute))
	h, payload, err := wire.ReadFrame(e.q, nil, wire.DefaultMaxFrameBytes)
	if err != nil {
		return nil, nil, err
	}
	if h.Flags == 0 {
		m, err := wire.ParseReply(payload)
		return nil, m, err
	}
	b, err := wire.ParseEventBatch(h.Flags, payload)
	return &b, nil, err
}

// next reads the next event.
func (e *eventReader) next() wire.Event {
	e.t.Helper()
	for len(e.buffered) == 0 {
		b, m, err := e.batch()
		must(e.t, err)
		if m != nil {
			e.t.Fatalf("got %T %+v, want events", m, m)
		}
		for ev := range b.All() {
			e.buffered = append(e.buffered, ev)
		}
	}
	ev := e.buffered[0]
	e.buffered = e.buffered[1:]
	return ev
}

// payloads reads n events.
func (e *eventReader) payloads(n int) []string {
	e.t.Helper()
	out := make([]string, n)
	for i := range out {
		out[i] = string(e.next().Payload)
	}
	return out
}

// subscribe sends m on a new stream and immediately closes the send side, as the Python client does.
func (c *testConn) subscribe(token string, m *wire.Subscribe) (*wire.Subscribed, *eventReader) {
	c.t.Helper()
	s := c.open(token)
	m.TenantID, m.Namespace = "t1", "default"
	s.send(m)
	must(c.t, s.q.Close())
	resp := expect[*wire.Subscribed](s)
	return resp, c.eventStream(resp.SubscriptionID)
}

func numberedPayload(n int) string { return fmt.Sprintf("record %d", n) }

// publishRecords publishes n records of size bytes, numbered starting at from, and waits for their acks. It limits the
// unread acks, because the server stops reading a stream whose client does not read its responses.
func publishRecords(c *testConn, stream string, from, n, size int) {
	c.t.Helper()
	s := c.open("admin")
	for sent, acked := from, from; acked < from+n; acked++ {
		for ; sent < min(from+n, acked+maxUnacked); sent++ {
			s.publish(uint64(sent), stream, paddedPayload(sent, size))
		}
		if a := s.ack(); a.Failed || a.RequestID != uint64(acked) {
			c.t.Fatalf("publish %d: %+v", acked, a)
		}
	}
}

// paddedPayload returns the number i as eight digits, padded to size bytes.
func paddedPayload(i, size int) string {
	text := fmt.Sprintf("%08d", i)
	return text + strings.Repeat("x", max(size-len(text), 0))
}

// scope returns the full name of a stream in the test tenant and namespace.
func scope(stream string) wire.StreamScope {
	return wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: stream}
}

// responseCode returns a response's error code, which is empty on success, and its request ID.
func responseCode(m wire.Message) (code string, id uint64) {
	switch m := m.(type) {
	case *wire.PublishOK:
		return "", m.RequestID
	case *wire.CommitOK:
		return "", m.RequestID
	case *wire.StateValue:
		return "", m.RequestID
	case *wire.PublishError:
		return m.Code, m.RequestID
	case *wire.PublishRefused:
		return string(m.Reason), m.RequestID
	case *wire.NotLeader:
		return "not_leader", 0
	case *wire.Error:
		return m.Code, 0
	}
	return fmt.Sprintf("%T", m), 0
}

// jsonFrame wraps a raw JSON payload in a frame.
func jsonFrame(payload string) []byte {
	b := append(wire.BeginFrame(nil, 0), payload...)
	wire.EndFrame(b)
	return b
}

// connectWithSmallWindows opens a connection with small receive windows, so that the server's writes block quickly.
func (r *testServer) connectWithSmallWindows() *testConn {
	r.t.Helper()
	conf := &tls.Config{RootCAs: r.roots, ServerName: "localhost", NextProtos: []string{Protocol}}
	c, err := r.dialWith(conf, 16<<10, 64<<10, 100)
	must(r.t, err)
	return c
}

// The flags and features that a typical client offers. allFeatures adds the opt-in features.
const (
	defaultFlags    = wire.Flags(0x1FFF)
	defaultFeatures = wire.Features(0x7B77FFFF)
	allFeatures     = defaultFeatures | wire.FeatureAckOnCommit | wire.FeatureRecordTimestamps | wire.FeatureInspect |
		wire.FeatureExtended
)
