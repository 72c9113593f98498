package peer_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/peer/peertest"
)

func TestRequestsOfAllPeersShareOneLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 8 << 20
		network, memory := peertest.NewNetwork(t), budget.New(limit)
		memory.Charge(limit) // by clients, which must not delay other nodes
		server := network.Start("s", func(o *peer.Options) { o.Memory = memory })
		var running atomic.Int64
		proceed := make(chan struct{})
		server.Handle("test", func(_ context.Context, _ *peer.Conn, request []byte) []byte {
			if len(request) > 1 {
				running.Add(int64(len(request)))
				<-proceed
			}
			return request
		})
		var wg sync.WaitGroup
		call := func(from *peer.Transport, size int) {
			if _, err := from.Call(t.Context(), "s", server.Addr(), "test", make([]byte, size)); err != nil {
				t.Error(err)
			}
		}
		for _, node := range []ids.NodeID{"a", "b", "c"} {
			from := network.Start(node)
			for range 8 {
				wg.Go(func() { call(from, 1<<20) })
			}
		}
		synctest.Wait()
		if held, charged := running.Load(), memory.Used()-limit; held == 0 || held > limit/2 || charged < held {
			t.Errorf("handlers hold %d bytes, and %d are charged; want at most %d, all charged", held, charged, limit/2)
		}
		small := network.Start("d")
		call(small, 1)
		close(proceed)
		wg.Wait()
		call(small, 2*limit)

		// A sender that pauses within a large request blocks the others only for a while.
		paused, err := small.Dial(t.Context(), "s", server.Addr(), "test")
		if err != nil {
			t.Fatal(err)
		}
		_, _ = paused.Write([]byte{1, 0, 0, 0})
		synctest.Wait()
		began := time.Now()
		if call(small, 1<<20); time.Since(began) > 10*time.Second {
			t.Errorf("the call waited for %v", time.Since(began))
		}
		if _ = server.Close(); memory.Used() != limit {
			t.Errorf("%d bytes were not released", memory.Used()-limit)
		}
	})
}

func TestLargeRequestArrivesOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		server := network.Start("s")
		server.Handle("test", func(context.Context, *peer.Conn, []byte) []byte { return nil })
		from := network.Start("a", peertest.LimitRate(250_000))
		if _, err := from.Call(t.Context(), "s", server.Addr(), "test", make([]byte, 4<<20)); err != nil {
			t.Error(err)
		}
	})
}
