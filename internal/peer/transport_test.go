package peer_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/testcert"
)

func echo(_ context.Context, from *peer.Conn, request []byte) []byte {
	return append([]byte(from.Node()+":"), request...)
}

func serveTCP(t *testing.T, opts peer.Options) *peer.Transport {
	t.Helper()
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if opts.HandshakeTimeout == 0 {
		opts.HandshakeTimeout = time.Minute
	}
	tr, err := peer.Serve(ln, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tr.Close() })
	tr.Handle("echo", echo)
	return tr
}

func TestHandshakeChecksBothEnds(t *testing.T) {
	ca := testcert.NewCA()
	creds := func(issuer *testcert.Cert, name string, expires time.Time) *peer.Credentials {
		cert := issuer.Issue(x509.Certificate{DNSNames: []string{name}, NotAfter: expires})
		return &peer.Credentials{CAs: ca.Pool, Certificate: func() (*tls.Certificate, error) { return &cert.TLS, nil }}
	}
	later := time.Now().Add(time.Hour)
	for name, tc := range map[string]struct {
		cluster string
		creds   *peer.Credentials
		want    error
		text    string
	}{
		"member":        {"one", creds(ca, "b", later), nil, ""},
		"joining":       {"", creds(ca, "b", later), nil, ""},
		"other cluster": {"two", creds(ca, "b", later), peer.ErrWrongCluster, "node b belongs to cluster two"},
		"foreign CA":    {"one", creds(testcert.NewCA(), "b", later), peer.ErrCertificate, "not this cluster's peer CA"},
		"expired":       {"one", creds(ca, "b", time.Now().Add(-time.Hour)), peer.ErrCertificate, "expired"},
		"other node":    {"one", creds(ca, "c", later), peer.ErrCertificate, "not for node b"},
		"plaintext":     {"one", nil, peer.ErrNotSent, ""},
	} {
		t.Run(name, func(t *testing.T) {
			a := serveTCP(t, peer.Options{Node: "a", ClusterID: "one", Credentials: creds(ca, "a", later)})
			b := serveTCP(t, peer.Options{Node: "b", ClusterID: tc.cluster, Credentials: tc.creds, AllowUnauthenticated: true})
			for from, to := range map[*peer.Transport]*peer.Transport{a: b, b: a} {
				for _, expected := range []ids.NodeID{to.Node(), ""} {
					got, err := from.Call(t.Context(), expected, to.Addr(), "echo", []byte("hi"))
					if !errors.Is(err, tc.want) || err != nil && !strings.Contains(err.Error(), tc.text) ||
						err == nil && string(got) != string(from.Node())+":hi" {
						t.Errorf("from %s: got %q, %v; want %v with %q", from.Node(), got, err, tc.want, tc.text)
					}
				}
			}
		})
	}
}

func TestPreviousProtocolIsRejectedWithAnExplanation(t *testing.T) {
	const previous, want = "felix-internal/4", "incompatible releases: node old uses the peer protocol felix-internal/4"
	ca := testcert.NewCA()
	issue := func(name string) *tls.Certificate {
		return &ca.Issue(x509.Certificate{DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)}).TLS
	}
	cert := issue("new")
	current := serveTCP(t, peer.Options{Node: "new", Credentials: &peer.Credentials{
		CAs: ca.Pool, Certificate: func() (*tls.Certificate, error) { return cert, nil },
	}})
	old := &tls.Config{
		NextProtos: []string{previous}, Certificates: []tls.Certificate{*issue("old")}, InsecureSkipVerify: true,
	}

	c, err := tls.Dial("tcp", current.Addr(), old)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = peer.WriteFrame(c, []byte(`{"protocol":"`+previous+`","node":"old","service":"echo"}`))
	rejection, err := peer.ReadFrame(c, nil, 1<<10)
	for _, part := range []string{`"protocol":"` + previous, `"reason":"malformed"`, want} {
		if !strings.Contains(string(rejection), part) {
			t.Errorf("got %s, %v; want %s", rejection, err, part)
		}
	}

	ln, err := tls.Listen("tcp", "127.0.0.1:0", old)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		if c, err := ln.Accept(); err == nil {
			_, _ = c.Read(make([]byte, 1))
			_ = c.Close()
		}
	}()
	_, err = current.Dial(t.Context(), "old", ln.Addr().String(), "echo")
	if !peer.IsMisconfigured(err) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestPlaintextNeedsOptOut(t *testing.T) {
	if _, err := peer.Serve(nil, peer.Options{Node: "a"}); err == nil {
		t.Error("served without credentials")
	}
}

func TestSilentConnectionIsClosed(t *testing.T) {
	a := serveTCP(t, peer.Options{Node: "a", AllowUnauthenticated: true, HandshakeTimeout: time.Millisecond})
	c, err := new(net.Dialer).DialContext(t.Context(), "tcp", a.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("got %v, want EOF", err)
	}
}

func TestConnectionLimitIsReleasedAfterMalformedFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		a, b := network.Start("a"), network.Start("b", func(o *peer.Options) { o.MaxConnections = 1 })
		b.Handle("echo", echo)
		for _, frame := range []string{"\xff\xff\xff\xff", "\x00\x00\x00\x01x"} {
			c, err := a.Dial(t.Context(), "b", b.Addr(), "echo")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := a.Dial(t.Context(), "b", b.Addr(), "echo"); err == nil {
				t.Error("the limit was exceeded")
			}
			_, _ = io.WriteString(c, frame)
			if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("%q: got %v, want EOF", frame, err)
			}
		}
	})
}

func TestJoiningDisconnectsOtherClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		a, b := network.Start("a"), network.Start("b", func(o *peer.Options) { o.ClusterID = "two" })
		ln := b.Listen("raw")
		if _, err := a.Dial(t.Context(), "b", b.Addr(), "raw"); err != nil {
			t.Fatal(err)
		}
		c, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		a.SetClusterID("one")
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("got %v, want EOF", err)
		}
	})
}
