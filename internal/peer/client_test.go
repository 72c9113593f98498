package peer_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/peer/peertest"
)

func TestRequestsCompleteInAnyOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		a, b := network.Start("a"), network.Start("b")
		b.Handle("s", func(_ context.Context, _ *peer.Conn, request []byte) []byte {
			time.Sleep(time.Duration(100-request[0]) * time.Millisecond)
			return request
		})
		var calls sync.WaitGroup
		for i := range byte(100) {
			calls.Go(func() {
				if got, err := a.Call(t.Context(), "b", b.Addr(), "s", []byte{i}); err != nil || got[0] != i {
					t.Errorf("request %d: got %v, %v", i, got, err)
				}
			})
		}
		calls.Wait()
	})
}

func TestCallReportsWhetherTheHandlerMayHaveRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		a, b := network.Start("a"), network.Start("b")
		expect := func(node ids.NodeID, want error) {
			t.Helper()
			if _, err := a.Call(t.Context(), node, b.Addr(), "s", nil); !errors.Is(err, want) {
				t.Fatalf("got %v, want %v", err, want)
			}
		}
		expect("b", peer.ErrNoService)
		b.Handle("s", func(ctx context.Context, _ *peer.Conn, _ []byte) []byte {
			network.Isolate("b")
			<-ctx.Done()
			return nil
		})
		expect("c", peer.ErrWrongNode)
		expect("b", peer.ErrNoResponse)
		expect("b", peer.ErrNotSent)
		network.Heal("b")
		b.Handle("s", echo)
		expect("b", nil)
	})
}

func TestCancelingACallCancelsOnlyItsHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		a, b := network.Start("a"), network.Start("b")
		stopped := make(chan byte, 3)
		b.Handle("s", func(ctx context.Context, _ *peer.Conn, request []byte) []byte {
			<-ctx.Done()
			stopped <- request[0]
			return nil
		})
		for i, delay := range []time.Duration{2 * time.Second, time.Second} {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(delay, cancel)
			go func() { _, _ = a.Call(ctx, "b", b.Addr(), "s", []byte{byte(i)}) }()
		}
		start := time.Now()
		if first, second := <-stopped, <-stopped; first != 1 || second != 0 || time.Since(start) > 3*time.Second {
			t.Errorf("handlers %d and %d stopped after %v", first, second, time.Since(start))
		}
	})
}
