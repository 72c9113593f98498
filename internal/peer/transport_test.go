package peer_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/internal/testutil"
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

// The other node is a bare socket, because a Transport always lists features.
func TestPeerBeforeThePreviousReleaseIsRejectedInBothDirections(t *testing.T) {
	const remedy = "node other runs a release before 0.4.0, which cannot be in a cluster with node a: " +
		"upgrade every node to 0.4.0 and finalize metadata_v3 first, or stop all nodes and upgrade them together"
	for _, tc := range []struct {
		secure   bool
		features string
		rejected int
	}{
		{false, `null`, 1},
		{true, `null`, 1},
		{false, `["parallel-replication","http-dead-letters"]`, 1},
		{false, `["release-0.4"]`, 0},
		{true, `["release-0.4"]`, 0},
	} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			core, logs := observer.New(zap.WarnLevel)
			registry := prometheus.NewRegistry()
			opts := peer.Options{Node: "a", AllowUnauthenticated: true, Logger: zap.New(core), Registerer: registry}
			ca := testcert.NewCA()
			issue := func(name string) *tls.Certificate { return &ca.Issue(x509.Certificate{DNSNames: []string{name}}).TLS }
			conf := &tls.Config{Certificates: []tls.Certificate{*issue("other")}, InsecureSkipVerify: true}
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			testutil.Must(t, err)
			defer ln.Close()
			if tc.secure {
				opts.Credentials = &peer.Credentials{
					CAs: ca.Pool, Certificate: func() (*tls.Certificate, error) { return issue("a"), nil },
				}
				ln = tls.NewListener(ln, conf)
			}
			a := serveTCP(t, opts)
			a.Handle("echo", echo)
			hello := frame(`{"protocol":"felix-internal/5","node":"other","service":"echo","features":` + tc.features + `}`)

			c, err := net.Dial("tcp", a.Addr())
			testutil.Must(t, err)
			defer c.Close()
			if tc.secure {
				c = tls.Client(c, conf)
			}
			_, _ = io.WriteString(c, hello)
			response, err := peer.ReadFrame(c, nil, 1<<10)
			testutil.Must(t, err)
			want := []string{`"release-0.4"`, `"release-0.5"`}
			if tc.rejected > 0 {
				want = []string{`"reason":"malformed"`, remedy} // every release logs the text of this reason
			}
			for _, part := range want {
				if !strings.Contains(string(response), part) {
					t.Errorf("got %s, want %s", response, part)
				}
			}

			go func() {
				if c, err := ln.Accept(); err == nil {
					_, _ = peer.ReadFrame(c, nil, 1<<10)
					_, _ = io.WriteString(c, hello)
					_ = c.Close()
				}
			}()
			if _, err := a.Dial(t.Context(), "other", ln.Addr().String(), "echo"); (err != nil) != (tc.rejected > 0) {
				t.Errorf("dial: got %v", err)
			}

			testutil.Must(t, a.Close()) // waits until the listener has reported the rejection
			for _, message := range []string{"peer connection rejected", "cannot connect to a peer"} {
				entries := logs.FilterMessage(message).All()
				if len(entries) != tc.rejected || tc.rejected > 0 && !strings.Contains(fmt.Sprint(entries[0].ContextMap()), remedy) {
					t.Errorf("%s: logged %v", message, entries)
				}
			}
			for _, name := range []string{"felix_peer_rejected_connections_total", "felix_peer_dial_failures_total"} {
				if got := countMalformed(t, registry, name); got != tc.rejected {
					t.Errorf("%s is %d, want %d", name, got, tc.rejected)
				}
			}
		})
	}
}

func countMalformed(t *testing.T, registry *prometheus.Registry, name string) int {
	t.Helper()
	families, err := registry.Gather()
	testutil.Must(t, err)
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == name && m.GetLabel()[0].GetValue() == "malformed" {
				return int(m.GetCounter().GetValue())
			}
		}
	}
	return 0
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
