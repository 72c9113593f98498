package client_test

import (
	"crypto/x509"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/server/servertest"
)

// startBehindFirewall starts a server at an advertised address that forwards TCP and silently drops UDP.
func startBehindFirewall(t *testing.T) (*testServer, client.Config) {
	t.Helper()
	udp, tcp, err := transport.Listen(t.Context(), "127.0.0.1:0", true)
	must(t, err)
	var wg sync.WaitGroup
	t.Cleanup(func() {
		_, _ = udp.Close(), tcp.Close()
		wg.Wait()
	})
	addr := tcp.Addr().String()
	s := &testServer{t: t, Server: servertest.Start(t, servertest.WithSetting("client_advertise_addr", addr))}
	cfg, target := s.ClientConfig(), s.Addrs().Native
	cfg.Addrs = []string{addr}
	wg.Go(func() {
		for front, err := tcp.Accept(); err == nil; front, err = tcp.Accept() {
			back, err := new(net.Dialer).DialContext(t.Context(), "tcp", target)
			if err != nil {
				_ = front.Close()
				continue
			}
			for _, pair := range [][2]net.Conn{{front, back}, {back, front}} {
				wg.Go(func() {
					_, _ = io.Copy(pair[0], pair[1])
					_ = pair[0].Close()
				})
			}
		}
	})
	return s, cfg
}

func TestAutoTransportFallsBackWhenUDPIsBlocked(t *testing.T) {
	t.Parallel()
	s, cfg := startBehindFirewall(t)
	stream, ctx := s.CreateStream("orders", 1), testContext(t)
	cfg.DialTimeout = time.Hour // the fallback must not wait for it
	c, err := client.Connect(ctx, cfg)
	must(t, err)
	defer func() { must(t, c.Close()) }()
	if !c.PrefersTCP() {
		t.Error("the client does not remember the fallback")
	}
	sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
	must(t, err)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	_, err = p.Publish(ctx, client.Record{Value: []byte("v")})
	must(t, err)
	readValues(t, sub, 1)

	cfg.Token = client.StaticToken("wrong")
	if _, err := client.Connect(ctx, cfg); !errors.Is(err, client.ErrUnauthenticated) {
		t.Errorf("wrong token: %v", err)
	}
	cfg.Transport, cfg.DialTimeout = client.TransportQUIC, 500*time.Millisecond
	if _, err := client.Connect(ctx, cfg); !errors.As(err, new(*client.ConnectionError)) {
		t.Errorf("QUIC only: %v, want a connection error", err)
	}
}

func TestAutoTransportReportsCertificateError(t *testing.T) {
	t.Parallel()
	s, cfg := startBehindFirewall(t)
	cfg.CAFile, cfg.RootCAs = "", testcert.NewCA().Pool()
	for _, addr := range []string{cfg.Addrs[0], s.Addrs().Native} {
		cfg.Addrs = []string{addr}
		if _, err := client.Connect(testContext(t), cfg); !errors.As(err, new(x509.UnknownAuthorityError)) {
			t.Errorf("%s: got %v, want a certificate error", addr, err)
		}
	}
}

func TestAutoTransportUsesQUICWhenTCPIsDisabled(t *testing.T) {
	t.Parallel()
	s := &testServer{t: t, Server: servertest.Start(t, servertest.WithSetting("native_tcp", "false"))}
	c := s.connect(func(c *client.Config) { c.Transport = client.TransportAuto })
	if c.PrefersTCP() {
		t.Error("the client prefers TCP")
	}
	cfg := s.ClientConfig()
	cfg.Transport = client.TransportTCP
	if _, err := client.Connect(testContext(t), cfg); !errors.As(err, new(*client.ConnectionError)) {
		t.Errorf("TCP only: %v, want a connection error", err)
	}
}

// quic-go reports a failed send as an internal error. The kernel rejects a send to port 0, as a local firewall would.
func TestAutoTransportFallsBackAfterRejectedSend(t *testing.T) {
	cfg := newFakeServer(t, "n1").config()
	cfg.Addrs, cfg.Transport = []string{"127.0.0.1:0"}, client.TransportQUIC
	if _, err := client.Connect(testContext(t), cfg); !client.IsUnreachable(err) {
		t.Errorf("no fallback after %v", err)
	}
}
