package client_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestCacheAddIsNotRetriedAfterLostResponse(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "a")
		var adds atomic.Int64
		f.withLock(func() {
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				switch m.(type) {
				case *wire.CounterAdd:
					adds.Add(1)
					f.disconnect()
				case *wire.CounterGet:
					st.send(&wire.CounterValue{Value: wire.Some(adds.Load())})
				default:
					return false
				}
				return true
			}
		})
		c := f.connect().Cache("c")
		if _, err := c.Add(t.Context(), "k", 1); !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("Add: got %v, want ErrOutcomeUnknown", err)
		}
		if sum, err := c.Counter(t.Context(), "k"); sum != 1 {
			t.Errorf("Counter = %d, %v; want 1", sum, err)
		}
	})
}
