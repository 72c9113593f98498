package integration

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
)

var testCommit = client.Commit{EntityKey: []byte("k"), Event: []byte("e")}

// connectOverTCP returns a client that dials on the given network.
func (s *testServer) connectOverTCP(ctx context.Context, on network.Network) *client.Client {
	s.t.Helper()
	cfg := s.ClientConfig()
	cfg.Transport = client.TransportTCP
	c, err := client.Connect(network.With(ctx, on), cfg)
	must(s.t, err)
	s.t.Cleanup(func() { must(s.t, c.Close()) })
	return c
}

func TestCallOnAnIdleStreamWaitsThroughACleanRestart(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		stream := s.createStream("orders", 1, true)
		memnet.Of(t).SetLatency(time.Millisecond)
		const clients = 8
		var calls sync.WaitGroup
		stopping := make(chan struct{})
		for i := range clients {
			c := s.connectOverTCP(ctx, memnet.Of(t))
			_, err := c.Commit(ctx, stream, testCommit) // leaves an idle stream
			must(t, err)
			calls.Go(func() {
				<-stopping
				time.Sleep(time.Duration(i*i) * time.Millisecond)
				if _, err := c.Commit(ctx, stream, testCommit); err != nil {
					t.Errorf("client %d: %v", i, err)
				}
			})
		}
		close(stopping)
		s.Restart()
		calls.Wait()
		if ack, err := s.connect().Commit(ctx, stream, testCommit); err != nil || ack.Offset != 2*clients {
			t.Errorf("got %+v and %v, want each commit to be stored once", ack, err)
		}
	})
}

func TestSocketsOfABurstCloseSoon(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		stream := s.createStream("orders", 1, true)
		memnet.Of(t).SetLatency(time.Millisecond)
		sockets := &socketCounter{Network: memnet.Of(t)}
		c := s.connectOverTCP(ctx, sockets)
		var calls sync.WaitGroup
		for range 50 {
			calls.Go(func() {
				if _, err := c.Commit(ctx, stream, testCommit); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		time.Sleep(2 * time.Second)
		sockets.mu.Lock()
		defer sockets.mu.Unlock()
		if sockets.most < 25 || sockets.open > 6 {
			t.Errorf("%d of %d sockets are still open", sockets.open, sockets.most)
		}
	})
}

// refusingNetwork refuses a number of TCP connections.
type refusingNetwork struct {
	*memnet.Network
	refusals atomic.Int32
}

func (n *refusingNetwork) DialContext(ctx context.Context, kind, addr string) (net.Conn, error) {
	if n.refusals.Add(-1) >= 0 {
		return nil, errors.New("connection refused")
	}
	return n.Network.DialContext(ctx, kind, addr)
}

func TestCallWhoseSocketWasRefusedIsRepeated(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		stream := s.createStream("orders", 1, true)
		refusing := &refusingNetwork{Network: memnet.Of(t)}
		c := s.connectOverTCP(ctx, refusing)
		_, err := c.Commit(ctx, stream, testCommit)
		must(t, err)
		time.Sleep(10 * time.Second) // the idle stream closes
		refusing.refusals.Store(1)
		if ack, err := c.Commit(ctx, stream, testCommit); err != nil || ack.Offset != 1 || refusing.refusals.Load() >= 0 {
			t.Errorf("got %+v and %v", ack, err)
		}
	})
}
