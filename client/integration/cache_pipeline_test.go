package integration

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

// The first QUIC stream fails every request, and later streams succeed.
func TestCounterAddMovesToNewStreamOnlyIfNotApplied(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		for failure, want := range map[wire.Failure]error{
			{Code: "draining", Retry: "retry"}:                                    nil,
			{Code: "forbidden", Retry: "fatal", Reason: wire.ReasonTokenRejected}: nil,
			{Code: "forbidden", Retry: "fatal"}:                                   client.ErrForbidden,
			{Code: "leadership_lost", Retry: "outcome_unknown"}:                   client.ErrOutcomeUnknown,
		} {
			f := newFakeServer(t, "n1")
			var (
				first  atomic.Pointer[fakeStream]
				failed atomic.Int32
			)
			f.withLock(func() {
				f.onRequest = func(st *fakeStream, m wire.Message) bool {
					if _, ok := m.(*fakeCacheCall); !ok {
						return false
					}
					if first.CompareAndSwap(nil, st); first.Load() == st {
						failed.Add(1)
						st.send(&wire.Error{Failure: failure})
					} else {
						st.send(counterResult(1))
					}
					return true
				}
			})
			if _, err := f.connect().Cache("kv").Add(testContext(t), "k", 1); !errors.Is(err, want) || failed.Load() != 1 {
				t.Errorf("%+v: got %v after %d failures, want %v after 1", failure, err, failed.Load(), want)
			}
		}
	})
}

func TestStalledCacheDoesNotDelayAnother(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f, ctx := newFakeServer(t, "n1"), testContext(t)
		stalled, release, result := make(chan struct{}), make(chan struct{}), make(chan error)
		f.withLock(func() {
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				add, ok := m.(*fakeCacheCall)
				if !ok {
					return false
				}
				if add.Cache == "slow" {
					close(stalled)
					<-release
				}
				st.send(counterResult(1))
				return true
			}
		})
		c := f.connect()
		go func() {
			_, err := c.Cache("slow").Add(ctx, "k", 1)
			result <- err
		}()
		<-stalled
		_, err := c.Cache("fast").Add(ctx, "k", 1)
		close(release)
		if err = errors.Join(err, <-result); err != nil {
			t.Error(err)
		}
	})
}

func TestAbandonedCacheCallDoesNotAffectNext(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f, ctx := newFakeServer(t, "n1"), testContext(t)
		abandoned, abandon := context.WithCancel(ctx)
		release := make(chan struct{})
		f.withLock(func() {
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				add, ok := m.(*fakeCacheCall)
				if ok && add.Delta == 2 {
					abandon()
					<-release
				}
				if ok {
					st.send(counterResult(add.Delta))
				}
				return ok
			}
		})
		kv := f.connect().Cache("kv")
		_, err := kv.Add(ctx, "k", 1)
		must(t, err)
		if _, err := kv.Add(abandoned, "k", 2); !errors.Is(err, client.ErrOutcomeUnknown) ||
			!errors.Is(err, context.Canceled) {
			t.Errorf("canceled call: %v", err)
		}
		close(release)
		if got, err := kv.Add(ctx, "k", 3); got != 3 || err != nil {
			t.Errorf("next call: %d, %v", got, err)
		}
	})
}

// stallingServer responds to an add of 1, and to nothing that follows another add on its stream until the test ends.
func stallingServer(t *testing.T) *fakeServer {
	f := newFakeServer(t, "n1")
	f.withLock(func() {
		f.onRequest = func(st *fakeStream, m wire.Message) bool {
			add, ok := m.(*fakeCacheCall)
			if ok && add.Delta != 1 {
				<-t.Context().Done()
			} else if ok {
				st.send(counterResult(1))
			}
			return ok
		}
	})
	return f
}

func TestPipelinedCallHasItsOwnTimeoutAfterEarlierCalls(t *testing.T) {
	const timeout = 10 * time.Second
	for _, pause := range []time.Duration{0, timeout / 2, timeout, 2 * timeout} {
		memnet.Test(t, func(t *testing.T) {
			ctx := testContext(t)
			kv := stallingServer(t).connect(func(c *client.Config) {
				c.RequestTimeout, c.Transport = timeout, client.TransportQUIC // which pipelines a single call too
			}).Cache("kv")
			for range 3 {
				_, err := kv.Add(ctx, "k", 1)
				must(t, err)
			}
			time.Sleep(pause)
			start := time.Now()
			_, err := kv.Add(ctx, "k", 2)
			if took := time.Since(start); !errors.Is(err, client.ErrOutcomeUnknown) ||
				!errors.Is(err, context.DeadlineExceeded) || took != timeout {
				t.Errorf("after a pause of %v: %v after %v", pause, err, took)
			}
		})
	}
}

// Large calls share one lane, so some are sent, some are queued and some wait for a place in the queue.
func TestCloseEndsAllCallsOfAStalledPipeline(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		ctx, c, value := testContext(t), stallingServer(t).connect(), make([]byte, 65<<10)
		var calls sync.WaitGroup
		for range 400 {
			calls.Go(func() {
				if err := c.Cache("kv").Put(ctx, "k", value, 0); !errors.Is(err, client.ErrClosed) {
					t.Errorf("got %v", err)
				}
			})
		}
		time.Sleep(time.Second)
		start := time.Now()
		must(t, c.Close())
		if calls.Wait(); time.Since(start) > time.Second {
			t.Errorf("the calls ended after %v", time.Since(start))
		}
	})
}
