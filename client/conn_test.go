package client_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
)

// serveDNS responds to every A query with ips, and to other queries with no records, until the socket is closed.
func serveDNS(socket net.PacketConn, ips ...[4]byte) {
	buf := make([]byte, 1<<12)
	for {
		n, from, err := socket.ReadFrom(buf)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if m.Unpack(buf[:n]) != nil || len(m.Questions) != 1 {
			continue
		}
		m.Response, m.Additionals = true, nil
		if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
			for _, ip := range ips {
				m.Answers = append(m.Answers, dnsmessage.Resource{
					Header: dnsmessage.ResourceHeader{Name: q.Name, Type: q.Type, Class: q.Class, TTL: 60},
					Body:   &dnsmessage.AResource{A: ip},
				})
			}
		}
		if b, err := m.Pack(); err == nil {
			_, _ = socket.WriteTo(b, from)
		}
	}
}

func TestDialTriesEveryResolvedAddress(t *testing.T) {
	names, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	served := make(chan struct{})
	go func() {
		defer close(served)
		serveDNS(names, [4]byte{127, 0, 0, 2}, [4]byte{127, 0, 0, 3}, [4]byte{127, 0, 0, 1})
	}()
	original := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", names.LocalAddr().String())
	}}
	defer func() {
		net.DefaultResolver = original
		must(t, names.Close())
		<-served
	}()
	f := newFakeServer(t, "n1")
	cfg := f.config()
	_, port, err := net.SplitHostPort(f.addr)
	must(t, err)
	cfg.Addrs, cfg.DialTimeout = []string{"felix.example.:" + port}, 6*time.Second
	c, err := client.Connect(testContext(t), cfg)
	must(t, err)
	must(t, c.Close())
}

// After a token is rejected, the client immediately retries with a fresh one.
func TestRejectedTokenIsRefreshed(t *testing.T) {
	f := newFakeServer(t, "n1")
	f.tokens = map[string]bool{"new": true}
	ctx := testContext(t)
	cfg := f.config()
	if _, err := client.Connect(ctx, cfg); !errors.Is(err, client.ErrUnauthenticated) {
		t.Errorf("got %v", err)
	}
	var mu sync.Mutex
	asked := 0
	cfg.Token = client.TokenFunc(func(context.Context) (string, error) {
		mu.Lock()
		defer mu.Unlock()
		if asked++; asked == 1 {
			return "old", nil
		}
		return "new", nil
	})
	c, err := client.Connect(ctx, cfg)
	must(t, err)
	defer func() { must(t, c.Close()) }()
	if asked != 2 {
		t.Errorf("token source called %d times, want 2", asked)
	}
	_, err = c.ShardOf(ctx, testStream, nil)
	must(t, err)
	f.withLock(func() { f.tokens = map[string]bool{} })
	testutil.Eventually(t, "authenticated streams expire", func() bool { return c.IdleStreams() == 0 })
	// The server rejects the token before it has read the whole pipelined request.
	if _, err := c.PublishIf(ctx, testStream, 0, nil, make([]byte, 4<<20)); !errors.Is(err, client.ErrUnauthenticated) {
		t.Errorf("got %v", err)
	}
}

// OnConnection reports new, lost and failed connections, but not those that the client closes.
func TestOnConnection(t *testing.T) {
	f := newFakeServer(t, "node-1")
	notified := make(chan error, 1000)
	onConnection := func(addr string, err error) {
		if addr != f.addr {
			t.Errorf("got address %s, want %s", addr, f.addr)
		}
		notified <- err
	}
	next := func(failed bool) {
		t.Helper()
		select {
		case err := <-notified:
			if (err != nil) != failed {
				t.Errorf("got %v, want a failure: %t", err, failed)
			}
		case <-time.After(testTimeout):
			t.Fatal("OnConnection was not called")
		}
	}
	c := f.connect(func(cfg *client.Config) { cfg.OnConnection = onConnection })
	next(false)
	f.disconnect()
	next(true)
	_, err := c.Servers(testContext(t))
	must(t, err)
	next(false)
	must(t, c.Close())
	cfg := f.config()
	cfg.OnConnection, cfg.ServerName = onConnection, "felix.example"
	if _, err := client.Connect(testContext(t), cfg); err == nil {
		t.Error("connected despite the wrong server name")
	}
	next(true)
	if len(notified) > 0 {
		t.Errorf("unexpected extra call with %v", <-notified)
	}
}
