package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// When the buffer is full, PublishAsync blocks until its context ends.
func TestBackpressure(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.onPublish = func(int, *wire.BinaryPublish) publishFault { return publishFault{noAck: true} }
		c := f.connect()
		p, err := c.NewPublisher(testStream, client.PublisherOptions{MaxBufferedBytes: 9 * (100 + 8 + 64)})
		must(t, err)
		ctx := testContext(t)
		out := newPublishResults()
		for i := range 9 {
			must(t, p.PublishAsync(ctx, client.Record{Value: make([]byte, 100)}, out.callback(i)))
		}
		start := time.Now()
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := p.PublishAsync(short, client.Record{Value: make([]byte, 100)}, out.callback(9)); !errors.Is(err,
			context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		testutil.ExpectElapsed(t, start, time.Second)
		if err := p.Flush(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("flush: %v", err)
		}
		testutil.Eventually(t, "all records are stored", func() bool { return len(f.stored()) == 9 })
		if err := p.Close(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("close: %v", err)
		}
		if err := p.PublishAsync(ctx, client.Record{}, nil); !errors.Is(err, client.ErrClosed) {
			t.Errorf("after close: %v", err)
		}
		if len(out.errs) != 9 {
			t.Errorf("%d records failed on close, want 9", len(out.errs))
		}
		for i, err := range out.errs {
			if !errors.Is(err, client.ErrClosed) || !errors.Is(err, client.ErrOutcomeUnknown) {
				t.Errorf("record %d: %v", i, err)
			}
		}
	})
}
