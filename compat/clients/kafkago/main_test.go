package main

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
)

// silentBroker accepts connections and never responds.
type silentBroker struct {
	net.Listener
	open, accepted atomic.Int64
	wg             sync.WaitGroup
}

func listenSilent(t *testing.T) *silentBroker {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &silentBroker{Listener: listener}
	b.wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			b.accepted.Add(1)
			b.open.Add(1)
			b.wg.Go(func() {
				_, _ = io.Copy(io.Discard, conn) // ends when the client closes
				conn.Close()
				b.open.Add(-1)
			})
		}
	})
	return b
}

// A kafka-go transport keeps a connection and refreshes metadata until it is closed. Leaking one per call would
// exhaust the server's connections during a soak test.
func TestCallsCloseTheirConnections(t *testing.T) {
	for name, call := range map[string]func(context.Context, agent.Request) error{
		"metadata": func(ctx context.Context, req agent.Request) error { _, err := library{}.Metadata(ctx, req); return err },
		"create":   func(ctx context.Context, req agent.Request) error { return library{}.Create(ctx, req) },
		"produce":  func(ctx context.Context, req agent.Request) error { _, err := library{}.Produce(ctx, req); return err },
		"admin":    func(ctx context.Context, req agent.Request) error { _, err := library{}.Admin(ctx, req); return err },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := listenSilent(t)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			err := call(ctx, agent.Request{
				Op: agent.OpGroups, Bootstrap: b.Addr().String(), Topic: "t", Partitions: 1,
				Records: []agent.Record{{Value: []byte("v")}}, Group: &agent.Group{ID: "g"},
			})
			if err == nil {
				t.Error("call succeeded although the broker never responded")
			}
			for deadline := time.Now().Add(time.Minute); b.open.Load() > 0; time.Sleep(10 * time.Millisecond) {
				if time.Now().After(deadline) {
					t.Fatalf("%d connections are still open", b.open.Load())
				}
			}
			accepted := b.accepted.Load()
			if accepted == 0 {
				t.Error("the call never connected")
			}
			// Wait for several metadata refresh intervals. A slow machine can hide a leak but cannot fail the test.
			time.Sleep(4 * time.Second)
			if now := b.accepted.Load(); now != accepted {
				t.Errorf("%d connections were opened after the call returned", now-accepted)
			}
			b.Close()
			b.wg.Wait()
		})
	}
}
