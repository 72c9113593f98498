package integration

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/client/internal/testhook"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// serveDNS responds to one query that has the framing of TCP: with ips if it is an A query, and otherwise with no
// records.
func serveDNS(conn net.Conn, ips ...[4]byte) {
	defer func() { _ = conn.Close() }()
	const lengthBytes = 2
	buf := make([]byte, 1<<12)
	n, err := conn.Read(buf)
	var m dnsmessage.Message
	if err != nil || m.Unpack(buf[lengthBytes:n]) != nil || len(m.Questions) != 1 {
		return
	}
	m.Response, m.RecursionAvailable, m.Additionals = true, true, nil
	if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
		for _, ip := range ips {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Type: q.Type, Class: q.Class, TTL: 60},
				Body:   &dnsmessage.AResource{A: ip},
			})
		}
	}
	if b, err := m.Pack(); err == nil {
		_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...))
	}
}

func TestDialTriesEveryResolvedAddress(t *testing.T) {
	original := net.DefaultResolver
	defer func() { net.DefaultResolver = original }()
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go serveDNS(far, [4]byte{127, 0, 0, 2}, [4]byte{127, 0, 0, 3}, [4]byte{127, 0, 0, 1})
		return near, nil
	}}
	// The first lookup creates global channels in package net, which must not belong to a synctest bubble.
	_, err := net.DefaultResolver.LookupIPAddr(t.Context(), "felix.example.")
	must(t, err)
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		_, port, err := net.SplitHostPort(f.addr)
		must(t, err)
		start := time.Now()
		f.connect(func(cfg *client.Config) { cfg.Addrs = []string{"felix.example.:" + port} })
		if got := time.Since(start); got >= dialTimeout {
			t.Errorf("connected after %v: the addresses must share the dial timeout", got)
		}
	})
}

// After a token is rejected, the client immediately retries with a fresh one.
func TestRejectedTokenIsRefreshed(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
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
		testutil.Eventually(t, "authenticated streams expire", func() bool { return testhook.IdleStreams(c) == 0 })
		// The server rejects the token before it has read the whole pipelined request.
		if _, err := c.PublishIf(ctx, testStream, 0, nil, make([]byte, 4<<20)); !errors.Is(err, client.ErrUnauthenticated) {
			t.Errorf("got %v", err)
		}
	})
}

// OnConnection reports new, lost and failed connections, but not those that the client closes.
func TestOnConnection(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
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
	})
}
