package integration

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// limitPackets makes the test's network silently drop the datagrams that are larger than maxBytes.
func limitPackets(t *testing.T, maxBytes int) {
	memnet.Of(t).DropPackets(func(_ string, size int) bool { return size > maxBytes })
}

// connectOverQUIC starts a server and a client on a network with an MTU of 1,500.
func connectOverQUIC(t *testing.T, onConnection func(string, error)) (*testServer, *client.Client) {
	t.Helper()
	testutil.RequireQUIC(t)
	limitPackets(t, 1472)
	s := startServer(t)
	return s, s.connect(func(c *client.Config) { c.OnConnection = onConnection })
}

func TestDeliveryContinuesWhenPathMTUShrinks(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		s, c := connectOverQUIC(t, func(_ string, err error) {
			if err != nil && t.Context().Err() == nil {
				t.Errorf("the connection was lost: %v", err)
			}
		})
		stream, ctx := s.CreateStream("orders", 1), testContext(t)
		sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
		must(t, err)
		p, err := c.NewPublisher(stream, client.PublisherOptions{})
		must(t, err)
		for i := range 60 {
			if i == 50 { // path MTU discovery would have finished by now
				limitPackets(t, 1232) // IPv6 with an MTU of 1,280
			}
			_, err := p.Publish(ctx, client.Record{Value: make([]byte, 20_000)})
			must(t, err)
			readValues(t, sub, 1)
			time.Sleep(100 * time.Millisecond) // MTU probes are sent at intervals
		}
	})
}

func TestIdleSubscriberDetectsRestartWithoutIdleTimeout(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		reset := make(chan struct{})
		onReset := sync.OnceFunc(func() { close(reset) })
		s, c := connectOverQUIC(t, func(_ string, err error) {
			if _, ok := errors.AsType[*quic.StatelessResetError](err); ok {
				onReset()
			}
		})
		stream, ctx := s.CreateStream("orders", 1), testContext(t)
		sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
		must(t, err)
		limitPackets(t, 0) // as after a crash, the client receives no CONNECTION_CLOSE
		s.Restart()
		limitPackets(t, 1472)
		select {
		case <-reset:
		case <-time.After(2 * probeInterval):
			t.Fatal("the client received no stateless reset")
		}
		p, err := c.NewPublisher(stream, client.PublisherOptions{})
		must(t, err)
		_, err = p.Publish(ctx, client.Record{Value: []byte("v")})
		must(t, err)
		readValues(t, sub, 1)
	})
}

func TestSilentConnectionTimesOut(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		timedOut := make(chan struct{}, 1)
		connectOverQUIC(t, func(_ string, err error) {
			if errors.As(err, new(*quic.IdleTimeoutError)) {
				timedOut <- struct{}{}
			}
		})
		limitPackets(t, 0)
		start := time.Now()
		select {
		case <-timedOut:
		case <-time.After(testTimeout):
		}
		// The first unacknowledged probe restarts the timer (RFC 9000, section 10.1).
		if got := time.Since(start); got < idleTimeout || got > idleTimeout+probeInterval {
			t.Errorf("timed out after %v, want %v", got, idleTimeout)
		}
	})
}
