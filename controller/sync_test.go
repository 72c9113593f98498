package controller

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/rpc"
)

func TestConcurrentSyncsShareARoundThatStartsAfterThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := peertest.NewNetwork(t).Start("a")
		c, err := Open(t.Context(), Options{Node: "a", Store: Draft(nil), Peers: peers, RPC: rpc.NewEndpoint("a", peers)})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		respond := make(chan struct{})
		syncMethod.Handle(c.rpc, func(ctx context.Context, _ ids.NodeID, _ rpc.Empty) (uint64, error) {
			select {
			case <-respond:
			case <-ctx.Done():
			}
			return 0, ctx.Err()
		})
		var synced atomic.Int32
		for range 100 {
			go func() {
				if c.Sync(t.Context()) == nil {
					synced.Add(1)
				}
			}()
			synctest.Wait()
		}
		for _, want := range []int32{1, 100} {
			respond <- struct{}{}
			synctest.Wait()
			if got := synced.Load(); got != want {
				t.Fatalf("%d calls have returned, want %d", got, want)
			}
		}
	})
}
