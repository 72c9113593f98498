package integration

import (
	"crypto/x509"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/client/internal/testhook"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// startBehindFirewall starts a server on a network that silently drops UDP.
func startBehindFirewall(t *testing.T) (*testServer, client.Config) {
	t.Helper()
	memnet.Of(t).DropPackets(func(string, int) bool { return true })
	s := startServer(t)
	return s, s.ClientConfig()
}

func TestAutoTransportFallsBackWhenUDPIsBlocked(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		s, cfg := startBehindFirewall(t)
		stream, ctx := s.CreateStream("orders", 1), testContext(t)
		start := time.Now()
		c, err := client.Connect(ctx, cfg)
		must(t, err)
		defer func() { must(t, c.Close()) }()
		testutil.ExpectElapsed(t, start, 2*fallbackDelay) // QUIC has a head start and a second chance
		if !testhook.PrefersTCP(c) {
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
		cfg.Transport, start = client.TransportQUIC, time.Now()
		if _, err := client.Connect(ctx, cfg); !errors.As(err, new(*client.ConnectionError)) {
			t.Errorf("QUIC only: %v, want a connection error", err)
		}
		testutil.ExpectElapsed(t, start, dialTimeout)
	})
}

func TestAutoTransportReportsCertificateError(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		_, cfg := startBehindFirewall(t)
		cfg.CAFile, cfg.RootCAs = "", testcert.NewCA().Pool()
		for _, blocked := range []bool{true, false} {
			memnet.Of(t).DropPackets(func(string, int) bool { return blocked })
			if _, err := client.Connect(testContext(t), cfg); !errors.As(err, new(x509.UnknownAuthorityError)) {
				t.Errorf("UDP blocked = %t: got %v, want a certificate error", blocked, err)
			}
		}
	})
}

func TestAutoTransportUsesQUICWhenTCPIsDisabled(t *testing.T) {
	t.Parallel()
	s := &testServer{t: t, Server: servertest.Start(t, servertest.WithSetting("native_tcp", "false"))}
	c := s.connect(func(c *client.Config) { c.Transport = client.TransportAuto })
	if testhook.PrefersTCP(c) {
		t.Error("the client prefers TCP")
	}
	s.CallAPI(http.MethodPost, cachesPath, map[string]any{"cache": "kv"})
	must(t, c.Cache("kv").Put(testContext(t), "k", nil, 0))
	cfg := s.ClientConfig()
	cfg.Transport = client.TransportTCP
	if _, err := client.Connect(testContext(t), cfg); !errors.As(err, new(*client.ConnectionError)) {
		t.Errorf("TCP only: %v, want a connection error", err)
	}
}

// quic-go reports a failed send as an internal error. The kernel rejects a send to port 0, as a local firewall would.
func TestAutoTransportFallsBackAfterRejectedSend(t *testing.T) {
	cfg := client.Config{Addrs: []string{"127.0.0.1:0"}, Token: client.StaticToken("t"), Transport: client.TransportQUIC}
	if _, err := client.Connect(testContext(t), cfg); !testhook.IsUnreachable(err) {
		t.Errorf("no fallback after %v", err)
	}
}
