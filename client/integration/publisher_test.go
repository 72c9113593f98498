package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/client/internal/testhook"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestKeysCountTowardBufferLimit(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.onPublish = func(int, *wire.BinaryPublish) publishFault { return publishFault{noAck: true} }
		p, err := f.connect().NewPublisher(testStream, client.PublisherOptions{MaxBufferedBytes: 200_000})
		must(t, err)
		ctx := testContext(t)
		key := bytes.Repeat([]byte("k"), 60_000)
		for i := range 3 {
			must(t, p.PublishAsync(ctx, client.Record{Key: append(key, fmt.Sprint(i)...)}, nil))
		}
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := p.PublishAsync(short, client.Record{Key: append(key, '3')}, nil); !errors.Is(err,
			context.DeadlineExceeded) {
			t.Errorf("a fourth key of 60,000 bytes: %v", err)
		}
		if err := p.Close(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
	})
}

// Batches are split at the frame limit even if MaxBatchBytes is larger.
func TestLargeBatches(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		release := make(chan struct{})
		f.onPublish = func(n int, _ *wire.BinaryPublish) publishFault {
			if n == 0 {
				<-release
			}
			return publishFault{}
		}
		p, err := f.connect().NewPublisher(testStream,
			client.PublisherOptions{MaxBatchBytes: 64 << 20, MaxBufferedBytes: 128 << 20, MaxInFlight: 1})
		must(t, err)
		ctx := testContext(t)
		out := newPublishResults()
		for i := range 21 {
			must(t, p.PublishAsync(ctx, client.Record{Value: make([]byte, 1<<20)}, out.callback(i)))
		}
		close(release)
		must(t, p.Close(ctx))
		if len(out.errs) > 0 || len(f.stored()) != 21 {
			t.Errorf("%d stored, %v", len(f.stored()), out.errs)
		}
	})
}

func TestPublishWithCanceledContextStoresNothing(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		p, err := f.connect().NewPublisher(testStream, client.PublisherOptions{})
		must(t, err)
		ctx := testContext(t)
		_, err = p.Publish(ctx, client.Record{Value: []byte("a")})
		must(t, err)
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		for range 20 {
			if _, err := p.Publish(canceled, client.Record{Value: []byte("b")}); !errors.Is(err, context.Canceled) ||
				errors.Is(err, client.ErrOutcomeUnknown) {
				t.Errorf("got %v", err)
			}
			if _, err := p.PublishBatch(canceled, nil, []byte("c")); !errors.Is(err, context.Canceled) ||
				errors.Is(err, client.ErrOutcomeUnknown) {
				t.Errorf("got %v", err)
			}
		}
		must(t, p.Close(ctx))
		if got := f.stored(); !slices.Equal(got, []string{"a"}) {
			t.Errorf("stored %v", got)
		}
	})
}

func TestFlushAndCloseWaitForCallbacks(t *testing.T) {
	for name, wait := range map[string]func(*client.Publisher, context.Context) error{
		"flush": (*client.Publisher).Flush, "close": (*client.Publisher).Close,
	} {
		memnet.Run(t, name, func(t *testing.T) {
			p, err := newFakeServer(t, "n1").connect().NewPublisher(testStream, client.PublisherOptions{})
			must(t, err)
			ctx := testContext(t)
			gate, begun := make(chan struct{}), make(chan struct{})
			var notified atomic.Bool
			must(t, p.PublishAsync(ctx, client.Record{Value: []byte("a")}, func(client.Ack, error) {
				close(begun)
				<-gate
				notified.Store(true)
			}))
			<-begun
			waited := make(chan error, 1)
			go func() {
				err := wait(p, ctx)
				if !notified.Load() {
					err = errors.Join(err, errors.New("the callback had not returned"))
				}
				waited <- err
			}()
			select {
			case err := <-waited:
				t.Fatalf("returned before the callback finished: %v", err)
			case <-time.After(time.Second):
			}
			close(gate)
			must(t, <-waited)
			must(t, p.Close(ctx))
		})
	}
}

func TestFlushIgnoresLaterRecords(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		p, err := newFakeServer(t, "n1").connect().NewPublisher(testStream, client.PublisherOptions{})
		must(t, err)
		ctx := testContext(t)
		// Each callback publishes another record, so the publisher is never idle.
		var (
			stop atomic.Bool
			next func(client.Ack, error)
		)
		next = func(client.Ack, error) {
			if !stop.Load() {
				_ = p.PublishAsync(ctx, client.Record{Value: []byte("x")}, next)
			}
		}
		must(t, p.PublishAsync(ctx, client.Record{Value: []byte("x")}, next))
		for range 3 {
			must(t, p.Flush(ctx))
		}
		stop.Store(true)
		must(t, p.Close(ctx))
	})
}

// TryPublish in a callback returns ErrBufferFull where PublishAsync would deadlock.
func TestTryPublish(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.onPublish = func(n int, _ *wire.BinaryPublish) publishFault {
			if n == 0 {
				<-f.gate
			}
			return publishFault{}
		}
		p, err := f.connect().NewPublisher(testStream, client.PublisherOptions{MaxBufferedBytes: 1})
		must(t, err)
		ctx := testContext(t)
		again := make(chan error, 1)
		must(t, p.PublishAsync(ctx, client.Record{Value: []byte("a")}, func(client.Ack, error) {
			again <- p.TryPublish(ctx, client.Record{Value: []byte("c")}, nil)
		}))
		if err := p.TryPublish(ctx, client.Record{Value: []byte("c")}, nil); !errors.Is(err, client.ErrBufferFull) ||
			!client.Retryable(err) {
			t.Errorf("got %v", err)
		}
		waits := make(chan error, 1)
		go func() { waits <- p.PublishAsync(ctx, client.Record{Value: []byte("b")}, nil) }()
		testutil.Eventually(t, "a publish is blocked", func() bool { return testhook.HasWaiters(p) })
		close(f.gate)
		if err := <-again; !errors.Is(err, client.ErrBufferFull) {
			t.Errorf("got %v", err)
		}
		must(t, <-waits)
		must(t, p.Flush(ctx))
		must(t, p.TryPublish(ctx, client.Record{Value: []byte("d")}, nil))
		must(t, p.Close(ctx))
		if got := f.stored(); !slices.Equal(got, []string{"a", "b", "d"}) {
			t.Errorf("stored %v", got)
		}
	})
}

// A record whose Publish was canceled may still be stored, and the publisher keeps working.
func TestCanceledPublish(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.onPublish = func(int, *wire.BinaryPublish) publishFault { return publishFault{noAck: true} }
		c := f.connect()
		p, err := c.NewPublisher(testStream, client.PublisherOptions{})
		must(t, err)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = p.Publish(short, client.Record{Value: []byte("0")})
		if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("got %v", err)
		}
		f.withLock(func() { f.onPublish = nil })
		_, err = p.Publish(testContext(t), client.Record{Value: []byte("1")})
		must(t, err)
		must(t, p.Close(testContext(t)))
		if got := f.stored(); !slices.Equal(got, numberStrings(0, 2)) {
			t.Errorf("stored %v", got)
		}
	})
}

// Goroutines that share a publisher each see their records stored in call order.
func TestSharedPublisher(t *testing.T) {
	s := startServer(t)
	c := s.connect(func(cfg *client.Config) { cfg.Connections = 2 })
	ctx := testContext(t)
	stream := s.createStream("shared", 4, true)
	p, err := c.NewPublisher(stream, client.PublisherOptions{MaxBufferedBytes: 500})
	must(t, err)
	const goroutines, n = 8, 100
	var wg sync.WaitGroup
	for g := range goroutines {
		wg.Go(func() {
			for i := range n {
				r := client.Record{Key: fmt.Appendf(nil, "k%d", i%5), Value: fmt.Appendf(nil, "%d %d", g, i)}
				var err error
				if i%10 == 0 {
					_, err = p.Publish(ctx, r)
				} else {
					err = p.PublishAsync(ctx, r, nil)
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	must(t, p.Close(ctx))
	total := 0
	for shard := range uint32(4) {
		last := map[int]int{}
		for r, err := range c.Records(ctx, stream, shard, client.ReadOptions{}) {
			must(t, err)
			var g, i int
			_, err = fmt.Sscan(string(r.Value), &g, &i)
			must(t, err)
			if before, seen := last[g]; seen && i <= before {
				t.Fatalf("shard %d: record %d of goroutine %d after %d", shard, i, g, before)
			}
			last[g] = i
			total++
		}
	}
	if total != goroutines*n {
		t.Errorf("%d records are stored", total)
	}
}

// Concurrent Close calls on an AckNone publisher both wait until the server has read everything.
func TestConcurrentPublisherClose(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		release := make(chan struct{})
		f.onPublish = func(n int, _ *wire.BinaryPublish) publishFault {
			if n == 0 {
				<-release
			}
			return publishFault{}
		}
		p, err := f.connect().NewPublisher(testStream,
			client.PublisherOptions{Guarantee: client.AtMostOnce, Ack: client.AckNone, MaxBatchRecords: 1})
		must(t, err)
		ctx := testContext(t)
		const n = 100
		for i := range n {
			must(t, p.PublishAsync(ctx, client.Record{Value: fmt.Append(nil, i)}, nil))
		}
		must(t, p.Flush(ctx)) // all records are sent, but the server has not read them
		closeTwice(t, func() error { return p.Close(ctx) }, release)
		testutil.Eventually(t, "all records are stored", func() bool { return len(f.stored()) == n })
	})
}

// Closing an AckNone publisher respects the context deadline if the server is not reading.
func TestAckNoneCloseHonorsContext(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.onPublish = func(int, *wire.BinaryPublish) publishFault {
			<-f.gate
			return publishFault{}
		}
		defer close(f.gate)
		p, err := f.connect().NewPublisher(testStream,
			client.PublisherOptions{Guarantee: client.AtMostOnce, Ack: client.AckNone})
		must(t, err)
		_, err = p.Publish(testContext(t), client.Record{Value: []byte("a")})
		must(t, err)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		if err := p.Close(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		testutil.ExpectElapsed(t, start, time.Second)
	})
}
