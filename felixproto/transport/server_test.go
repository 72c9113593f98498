package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/internal/testutil"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var testCA = testcert.NewCA()

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type testServer struct {
	*TCPServer
	t     testing.TB
	addr  string
	conns chan Conn
}

// patientOptions keeps a slow machine from causing timeouts.
func patientOptions(conf *tls.Config) TCPOptions {
	return TCPOptions{TLS: conf, IdleTimeout: time.Hour, HandshakeTimeout: time.Hour}
}

func clientTLS() *tls.Config { return &tls.Config{RootCAs: testCA.Pool(), ServerName: "localhost"} }

func startServer(t testing.TB, change ...func(*ServerOptions)) *testServer {
	t.Helper()
	udp, ln, err := Listen(memnet.Context(t), "127.0.0.1:0", true)
	must(t, err)
	if udp.LocalAddr().String() != ln.Addr().String() {
		t.Errorf("UDP is on %v and TCP on %v", udp.LocalAddr(), ln.Addr())
	}
	must(t, udp.Close())
	s := &testServer{t: t, addr: ln.Addr().String(), conns: make(chan Conn, 16)}
	opts := ServerOptions{
		TCPOptions: patientOptions(&tls.Config{Certificates: []tls.Certificate{testCA.Server().TLS}}),
		Handle:     func(c Conn) { s.conns <- c },
	}
	for _, f := range change {
		f(&opts)
	}
	s.TCPServer = NewTCPServer(opts)
	var serving sync.WaitGroup
	ctx := t.Context()
	serving.Go(func() { s.Serve(ctx, ln) })
	t.Cleanup(func() {
		serving.Wait()
		s.expectSockets(0)
	})
	return s
}

func (s *testServer) expectSockets(n int) {
	s.t.Helper()
	testutil.Eventually(s.t, "sockets are released", func() bool { return s.Sockets() == n })
}

// connect returns both sides of a new connection.
func (s *testServer) connect(change ...func(*TCPOptions)) (client, server Conn) {
	s.t.Helper()
	opts := patientOptions(clientTLS())
	for _, f := range change {
		f(&opts)
	}
	client, err := DialTCP(memnet.Context(s.t), s.addr, opts)
	must(s.t, err)
	s.t.Cleanup(func() { _ = client.CloseWithError(0, "") })
	return client, <-s.conns
}

// openStream returns both sides of a new bidirectional stream.
func openStream(t *testing.T, client, server Conn) (near, far Stream) {
	t.Helper()
	near, err := client.OpenStreamSync(t.Context())
	must(t, err)
	far, err = server.AcceptStream(t.Context())
	must(t, err)
	return near, far
}

// dialRaw opens a TLS connection that the test controls.
func (s *testServer) dialRaw(conf *tls.Config) *tls.Conn {
	s.t.Helper()
	conn := tls.Client(s.dialSocket(), conf)
	must(s.t, conn.HandshakeContext(s.t.Context()))
	return conn
}

func (s *testServer) dialSocket() net.Conn {
	s.t.Helper()
	c, err := network.DialerOr(memnet.Context(s.t), &net.Dialer{}).DialContext(s.t.Context(), "tcp", s.addr)
	must(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

func expectReject(t *testing.T, err error, code RejectCode) {
	t.Helper()
	if rejected, ok := errors.AsType[*RejectError](err); !ok || rejected.Code != code {
		t.Errorf("got %v, want reject code %d", err, code)
	}
}

func TestStreamNeedsSessionIDAndCertificate(t *testing.T) {
	s := startServer(t, func(o *ServerOptions) { o.TLS.ClientAuth = tls.RequestClientCert })
	owner, other := clientTLS(), clientTLS()
	owner.Certificates = []tls.Certificate{testCA.Server().TLS}
	other.Certificates = []tls.Certificate{testCA.Server().TLS}
	client, server := s.connect(func(o *TCPOptions) { o.TLS = owner })
	session, _ := client.(*clientSession)
	join := func(conf *tls.Config, kind messageType, id string) error {
		_, err := exchangeHello(s.dialRaw(conf), message{kind: kind, data: id})
		return err
	}
	expectReject(t, join(owner, msgRequestStream, "0123456789abcdef"), RejectUnknownSession)
	expectReject(t, join(other, msgRequestStream, session.id), RejectUnknownSession)
	expectReject(t, join(clientTLS(), msgRequestStream, session.id), RejectUnknownSession)
	expectReject(t, join(owner, msgEventStream, session.id), RejectStreamLimit)
	expectReject(t, join(owner, msgPing, session.id), RejectMalformed)
	near, _ := openStream(t, client, server)
	if st, _ := near.(*tcpStream); !st.tls.ConnectionState().DidResume {
		t.Error("the stream did not resume the TLS session")
	}
}

// A load balancer without affinity sends a stream to a node that does not have its session.
func TestUnknownSessionClosesConnection(t *testing.T) {
	client, _ := startServer(t).connect()
	session, _ := client.(*clientSession)
	session.addr = startServer(t).addr
	_, err := client.OpenStreamSync(t.Context())
	expectReject(t, err, RejectUnknownSession)
	expectReject(t, context.Cause(client.Context()), RejectUnknownSession)
}

func TestStreamLimits(t *testing.T) {
	s := startServer(t, func(o *ServerOptions) { o.MaxStreams = 1 })
	client, server := s.connect(func(o *TCPOptions) { o.MaxStreams = 1 })
	_, far := openStream(t, client, server)
	_, err := client.OpenStreamSync(t.Context())
	expectReject(t, err, RejectStreamLimit)
	far.CancelWrite(0)
	openStream(t, client, server)

	_, err = server.OpenUniStream()
	must(t, err)
	if _, err := server.OpenUniStream(); !errors.As(err, new(*StreamLimitError)) {
		t.Errorf("second event stream: %v", err)
	}
}

func TestSocketLimitCountsTheStreamsOfAllSessions(t *testing.T) {
	reasons := make(chan string, 16)
	s := startServer(t, func(o *ServerOptions) { o.MaxSockets, o.OnReject = 4, func(reason string) { reasons <- reason } })
	client, server := s.connect()
	near, far := openStream(t, client, server)
	if err := server.MarkAuthenticated(budget.Owner{}); err != nil {
		t.Fatal(err)
	}
	openStream(t, client, server)
	openStream(t, client, server)
	if s.dialSocket(); <-reasons != "socket_limit" {
		t.Error("a socket beyond the limit was not rejected")
	}
	if _, err := server.OpenUniStream(); !errors.Is(err, ErrNotConnected) {
		t.Errorf("event stream at the socket limit: %v", err)
	}
	far.CancelWrite(0)
	near.CancelWrite(0)
	openStream(t, client, server)
}

func TestSilentSocketIsClosedAfterHandshakeTimeout(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, start := startServer(t, func(o *ServerOptions) { o.HandshakeTimeout = 0 }), time.Now()
		if _, err := s.dialSocket().Read(make([]byte, 1)); err == nil {
			t.Error("the server sent data")
		}
		testutil.ExpectElapsed(t, start, s.opts.HandshakeTimeout)
		s.expectSockets(0)
	})
}

// The kernel of a paused process keeps its sockets open, so only the keep-alives reveal it.
func TestSilentPeerTimesOut(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, start := startServer(t, func(o *ServerOptions) { o.IdleTimeout = 0 }), time.Now()
		conn := s.dialRaw(clientTLS())
		_, err := exchangeHello(conn, message{kind: msgSession})
		must(t, err)
		ctx := (<-s.conns).Context()
		if <-ctx.Done(); !errors.As(context.Cause(ctx), new(*IdleTimeoutError)) {
			t.Errorf("closed with %v", context.Cause(ctx))
		}
		testutil.ExpectElapsed(t, start, s.opts.IdleTimeout)
	})
}

func TestKeepAlivesPreserveAnIdleSession(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := startServer(t, func(o *ServerOptions) { o.IdleTimeout = 0 })
		client, server := s.connect()
		time.Sleep(10 * s.opts.IdleTimeout)
		openStream(t, client, server)
	})
}

func TestUnreadControlMessagesEndSession(t *testing.T) {
	s := startServer(t)
	conn := s.dialRaw(clientTLS())
	_, err := exchangeHello(conn, message{kind: msgSession})
	must(t, err)
	for pings := bytes.Repeat(message{kind: msgPing}.encode(), 1000); err == nil; {
		_, err = conn.Write(pings)
	}
	<-(<-s.conns).Context().Done()
}

// FuzzServer sends arbitrary messages to a server, which must release the socket afterwards.
func FuzzServer(f *testing.F) {
	f.Add([]byte("FLX1\x00\x01\x00\x00\x00\x00\x00\x00"))
	for kind := range msgClose + 2 {
		m := message{kind: kind, value: 1, data: "data"}.encode()
		f.Add(m)
		f.Add(append(message{kind: msgSession}.encode(), m...))
	}
	s := startServer(f, func(o *ServerOptions) { o.Handle = func(Conn) {} })
	f.Fuzz(func(t *testing.T, input []byte) {
		in := messageReader{src: bytes.NewReader(input)}
		var encoded []byte
		for m, err := in.next(); err == nil; m, err = in.next() {
			encoded = append(encoded, m.encode()...)
		}
		if !bytes.Equal(append(encoded, in.buf[:in.n]...), input) {
			t.Errorf("decoded %x as %x", input, encoded)
		}
		server := &testServer{TCPServer: s.TCPServer, t: t, addr: s.addr}
		conn := server.dialRaw(clientTLS())
		_, _ = conn.Write(input) // the server may close the connection at any point
		_ = conn.CloseWrite()
		_, _ = io.Copy(io.Discard, conn)
		server.expectSockets(0)
	})
}
