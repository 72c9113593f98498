package native

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"
)

// relay is a QUIC proxy that records frames. It mirrors each client connection and stream to the server.
type relay struct {
	frameLog
	addr   string
	caFile string

	target string
	roots  *x509.CertPool
	wg     sync.WaitGroup
	conns  atomic.Int64

	helloMu    sync.Mutex
	hellos     []clientHello      // guarded by helloMu
	parameters qlog.ParametersSet // the last client's transport parameters; guarded by helloMu
}

// clientHello holds the fields of a TLS ClientHello.
type clientHello struct {
	name      string
	protocols []string
	groups    []tls.CurveID
	suites    []uint16
	versions  []uint16
}

// initialMTU is the client setting that limits its first datagrams to 1,200 bytes.
const initialMTU = "FELIX_INITIAL_MTU=1200"

// relayMaxStreams is the relay's stream limit in both directions. It matches the server's.
const relayMaxStreams = 1024

// newRelay starts a server with extra settings and a relay in front of it. The server advertises the relay's address
// so that clients do not bypass it. Clients must set initialMTU, because quic-go rejects their default datagram size.
func newRelay(t *testing.T, env ...string) (*relay, *server) {
	t.Helper()
	udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	s := newServer(t, append(env, "FELIX_CLIENT_ADVERTISE_ADDR="+udp.LocalAddr().String())...)
	r := &relay{addr: udp.LocalAddr().String(), target: s.ListenerAddr("native"), roots: x509.NewCertPool()}
	r.caFile = filepath.Join(t.TempDir(), "ca.pem")
	ca, err := os.ReadFile(s.devFile("ca.pem"))
	if err != nil {
		t.Fatal(err)
	}
	if !r.roots.AppendCertsFromPEM(ca) {
		t.Fatal("ca.pem contains no certificate")
	}
	pair, err := newCertificate(r.caFile)
	if err != nil {
		t.Fatal(err)
	}
	transport := &quic.Transport{Conn: udp}
	conf := &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		r.helloMu.Lock()
		defer r.helloMu.Unlock()
		r.hellos = append(r.hellos, clientHello{h.ServerName, h.SupportedProtos, h.SupportedCurves, h.CipherSuites, h.SupportedVersions})
		return serverTLSConfig(h, pair), nil
	}}
	q := relayConfig()
	q.Tracer = func(context.Context, bool, quic.ConnectionID) qlogwriter.Trace { return parameterTrace{r} }
	ln, err := transport.Listen(conf, q)
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context() // cancelled before cleanups run
	r.wg.Go(func() { r.accept(ctx, ln) })
	t.Cleanup(func() {
		if err := errors.Join(ln.Close(), transport.Close(), udp.Close()); err != nil && !errors.Is(err, net.ErrClosed) {
			t.Errorf("close the relay: %v", err)
		}
		r.wg.Wait()
	})
	return r, s
}

func relayConfig() *quic.Config {
	return &quic.Config{
		MaxIncomingStreams: relayMaxStreams, MaxIncomingUniStreams: relayMaxStreams, MaxIdleTimeout: 30 * time.Second, KeepAlivePeriod: 5 * time.Second,
	}
}

// lastHello returns the most recent ClientHello.
func (r *relay) lastHello() clientHello {
	r.helloMu.Lock()
	defer r.helloMu.Unlock()
	return r.hellos[len(r.hellos)-1]
}

// clientParameters returns the most recent client's QUIC transport parameters.
func (r *relay) clientParameters() qlog.ParametersSet {
	r.helloMu.Lock()
	defer r.helloMu.Unlock()
	return r.parameters
}

// connectRequest returns a request that connects a client to s through the relay.
func (r *relay) connectRequest(s *server, name string) request {
	c := s.connectRequest(name)
	c["addrs"], c["ca_file"] = r.addr, r.caFile
	return c
}

func (r *relay) accept(ctx context.Context, ln *quic.Listener) {
	for {
		client, err := ln.Accept(ctx)
		if err != nil {
			return // closed
		}
		r.wg.Go(func() { r.serve(ctx, client) })
	}
}

// serve relays a connection until one side closes, then closes the other with the same code.
func (r *relay) serve(ctx context.Context, client *quic.Conn) {
	conf := &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: r.roots, ServerName: "localhost", NextProtos: []string{protocolID}}
	server, err := quic.DialAddr(ctx, r.target, conf, relayConfig())
	if err != nil {
		_ = client.CloseWithError(0, "server unreachable")
		return
	}
	n := int(r.conns.Add(1))
	var streams atomic.Int64
	newTap := func(uni bool, from direction, stream int) frameTap {
		return frameTap{log: &r.frameLog, template: capturedFrame{conn: n, stream: stream, uni: uni, from: from}}
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			in, err := client.AcceptStream(ctx)
			if err != nil {
				return
			}
			out, err := server.OpenStreamSync(ctx)
			if err != nil {
				return
			}
			stream := int(streams.Add(1))
			wg.Go(func() { copyStream(in, out, newTap(false, fromClient, stream)) })
			wg.Go(func() { copyStream(out, in, newTap(false, fromServer, stream)) })
		}
	})
	oneWay := func(a, b *quic.Conn, from direction) {
		for {
			in, err := a.AcceptUniStream(ctx)
			if err != nil {
				return
			}
			out, err := b.OpenUniStreamSync(ctx)
			if err != nil {
				return
			}
			stream := int(streams.Add(1))
			wg.Go(func() { copyStream(in, out, newTap(true, from, stream)) })
		}
	}
	wg.Go(func() { oneWay(client, server, fromClient) })
	wg.Go(func() { oneWay(server, client, fromServer) })
	select {
	case <-client.Context().Done():
	case <-server.Context().Done():
	case <-ctx.Done():
	}
	propagateClose(server, client)
	propagateClose(client, server)
	wg.Wait()
}

// propagateClose closes c with the application error that closed other, if any.
func propagateClose(c, other *quic.Conn) {
	var app *quic.ApplicationError
	if errors.As(context.Cause(other.Context()), &app) {
		_ = c.CloseWithError(app.ErrorCode, app.ErrorMessage)
		return
	}
	_ = c.CloseWithError(0, "")
}

// receiver and sender are the read and write sides of a unidirectional or bidirectional QUIC stream.
type (
	receiver interface {
		io.Reader
		CancelRead(quic.StreamErrorCode)
	}
	sender interface {
		io.WriteCloser
		CancelWrite(quic.StreamErrorCode)
		Context() context.Context
	}
)

// copyStream copies in to out through t, and propagates FIN, RESET_STREAM and STOP_SENDING.
func copyStream(in receiver, out sender, t frameTap) {
	stop := context.AfterFunc(out.Context(), func() {
		var e *quic.StreamError
		if errors.As(context.Cause(out.Context()), &e) && e.Remote {
			s := t.template
			s.kind = fmt.Sprintf("stop %d", e.ErrorCode)
			t.log.add(s)
			in.CancelRead(e.ErrorCode)
		}
	})
	defer stop()
	b := make([]byte, 32<<10)
	for {
		n, err := in.Read(b)
		t.feed(b[:n])
		if n > 0 {
			if _, err := out.Write(b[:n]); err != nil {
				return // the stream was stopped or the connection lost
			}
		}
		var reset *quic.StreamError
		switch {
		case err == nil:
		case errors.Is(err, io.EOF):
			t.captureEnd("fin")
			_ = out.Close()
			return
		case errors.As(err, &reset) && reset.Remote:
			t.captureEnd(fmt.Sprintf("reset %d", reset.ErrorCode))
			out.CancelWrite(reset.ErrorCode)
			return
		default:
			return
		}
	}
}

// parameterTrace is a qlog trace that saves the client's transport parameters and ignores other events.
type parameterTrace struct{ r *relay }

func (p parameterTrace) AddProducer() qlogwriter.Recorder { return p }
func (p parameterTrace) SupportsSchemas(string) bool      { return false }
func (p parameterTrace) Close() error                     { return nil }

func (p parameterTrace) RecordEvent(e qlogwriter.Event) {
	if set, ok := e.(qlog.ParametersSet); ok && set.Initiator == qlog.InitiatorRemote {
		p.r.helloMu.Lock()
		defer p.r.helloMu.Unlock()
		p.r.parameters = set
	}
}
