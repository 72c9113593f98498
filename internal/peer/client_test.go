package peer_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/peer/peertest"
)

func TestRequestsArriveInOrderAndCompleteInAnyOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		a, b := network.Start("a"), network.Start("b")
		var responders []func([]byte)
		b.HandleOrdered("s", func(_ context.Context, _ *peer.Conn, _ []byte, respond func([]byte)) {
			responders = append(responders, respond)
		})
		var pending []*peer.Pending
		for range 100 {
			p, err := a.Send(t.Context(), "b", b.Addr(), "s", nil)
			if err != nil {
				t.Fatal(err)
			}
			pending = append(pending, p)
		}
		synctest.Wait()
		for i, respond := range slices.Backward(responders) {
			respond([]byte{byte(i)})
		}
		for i, p := range pending {
			if got, err := p.Wait(t.Context()); err != nil || int(got[0]) != i {
				t.Fatalf("request %d: got %v, %v", i, got, err)
			}
		}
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
		stop := b.Handle("s", func(ctx context.Context, _ *peer.Conn, _ []byte) []byte {
			network.Isolate("b")
			<-ctx.Done()
			return nil
		})
		expect("c", peer.ErrWrongNode)
		expect("b", peer.ErrNoResponse)
		expect("b", peer.ErrNotSent)
		network.Heal("b")
		stop()
		expect("b", peer.ErrNoService)
		b.Handle("s", echo)
		expect("b", nil)
	})
}
