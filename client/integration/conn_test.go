package integration

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/client/internal/testhook"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestDialTriesEveryResolvedAddress(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		memnet.Of(t).SetResolver(func(context.Context, string) ([]string, error) {
			return []string{"127.0.0.2", "127.0.0.3", "127.0.0.1"}, nil
		})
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

func TestConnectRequiresTheServersFeatures(t *testing.T) {
	const all = ^wire.Features(0)
	authOK := func(flags wire.Flags, features wire.Features) wire.Message {
		m := &wire.AuthOK{ServerFlags: flags}
		m.SetFeatures(features, all)
		return m
	}
	for name, tc := range map[string]struct {
		response wire.Message
		want     error
	}{
		"complete":        {authOK(wire.KnownFlags, all), nil},
		"missing flag":    {authOK(wire.KnownFlags&^wire.FlagIdempotent, all), client.ErrUnsupported},
		"missing feature": {authOK(wire.KnownFlags, all&^wire.FeatureGroupUpdateBatch), client.ErrUnsupported},
		"no record IDs":   {authOK(wire.KnownFlags, all&^wire.FeaturePublishOnce), client.ErrUnsupported},
		"no job states":   {authOK(wire.KnownFlags, all&^wire.FeatureGroupJobs), client.ErrUnsupported},
		"no schedules":    {authOK(wire.KnownFlags, all&^wire.FeatureSchedules), client.ErrUnsupported},
		"no negotiation":  {&wire.OK{}, client.ErrUnsupported},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			f := newFakeServer(t, "a")
			f.authResponse = tc.response
			c, err := client.Connect(testContext(t), f.config())
			if err == nil {
				must(t, c.Close())
			}
			if !errors.Is(err, tc.want) || err != nil && !strings.Contains(err.Error(), "upgrade it to Felix 0.4.0") {
				t.Errorf("got %v, want %v with the remedy", err, tc.want)
			}
		})
	}
}
