package native

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// noTimeout is the timeout for reads that are interrupted by closing the connection.
const noTimeout = 24 * time.Hour

// tailReader reads a shard from offset 0 for the whole run. After a disconnect it resubscribes at its next offset.
type tailReader struct {
	c       *runner
	shardID shardID
	next    atomic.Int64
	count   atomic.Int64 // subscriptions
}

// run reads the shard until ctx is done.
func (f *tailReader) run(ctx context.Context) {
	for ctx.Err() == nil {
		began := time.Now()
		err := f.session(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, errLagged):
			f.c.lags.Add(1)
			continue
		case errors.Is(err, io.EOF):
			f.c.check.Failf("%v: unexpected EOF on the event stream", f.shardID)
			return
		case !f.c.inOutage(began):
			f.c.check.Failf("%v at %d: %v", f.shardID, f.next.Load(), err)
			return
		}
		_ = harness.Sleep(ctx, 100*time.Millisecond)
	}
}

// errLagged reports that the server ended a subscription because it lagged.
var errLagged = errors.New("subscription lagged")

// session subscribes once and checks events until the subscription fails.
func (f *tailReader) session(ctx context.Context) error {
	next := f.next.Load()
	sub, err := f.c.target.subscribe(ctx, subscribeRequest{
		stream: f.shardID.stream, shard: f.shardID.shard, start: map[string]int64{"offset": next},
		features: offeredFeatures,
	})
	if err != nil {
		return err
	}
	defer sub.close()
	defer context.AfterFunc(ctx, sub.close)()
	f.count.Add(1)
	if sub.start != next || sub.live < next {
		f.c.check.Failf("%v: subscribed at %d, got start offset %d and live offset %d", f.shardID, next, sub.start,
			sub.live)
	}
	for {
		e, end, err := sub.next(noTimeout)
		if err != nil {
			return err
		}
		if end != nil {
			return f.c.checkEndMessage(f.shardID, f.next.Load(), end)
		}
		if err := f.c.checkContiguous(f.shardID, f.next.Load(), e); err != nil {
			return err
		}
		for i, v := range e.values {
			f.c.check.observeInOrder(f.shardID, e.base+int64(i), v)
		}
		f.next.Store(e.base + int64(len(e.values)))
	}
}

// checkContiguous checks that a batch is not empty and continues at offset next.
func (c *runner) checkContiguous(p shardID, next int64, e eventBatch) error {
	if e.base-e.skipped != next || len(e.values) == 0 {
		c.check.Failf("%v: %d events at offset %d with %d skipped, after offset %d", p, len(e.values), e.base,
			e.skipped, next-1)
		return campaign.ErrViolated
	}
	return nil
}

// checkEndMessage checks the final message of an event stream. It returns errLagged for a lag notification.
func (c *runner) checkEndMessage(p shardID, next int64, end *serverMessage) error {
	if end.Type != "subscription_lagged" || end.ResumeFrom == nil {
		return fmt.Errorf("the event stream ended with %s", end.Type)
	}
	if *end.ResumeFrom != next {
		c.check.Failf("%v: lag notification resumes at %d, but the last event was %d", p, *end.ResumeFrom, next-1)
	}
	return errLagged
}

// replay repeatedly subscribes at a past offset and reads through to live events, until stop is done.
func (c *runner) replay(ctx, stop context.Context, random *rand.Rand) {
	for stop.Err() == nil {
		f := c.tailReaders[random.IntN(len(c.tailReaders))]
		had := f.next.Load()
		from := int64(-1)
		if random.IntN(2) == 0 {
			from = max(0, had-random.Int64N(4000))
		}
		began := time.Now()
		err := c.replayOnce(stop, f.shardID, from, 1+random.IntN(60))
		var cursor *cursorError
		switch {
		case stop.Err() != nil:
			return
		case errors.Is(err, errLagged):
			c.lags.Add(1)
		case errors.As(err, &cursor) && cursor.reason == "too_old" && from >= 0 && cursor.available > from:
			c.tooOld.Add(1)
		case err != nil && (errors.Is(err, io.EOF) || errors.As(err, &cursor) || !c.inOutage(began)):
			c.check.Failf("%v: replay from %d, while records up to %d were known: %v", f.shardID, from, had-1, err)
			return
		case err == nil:
			c.replays.Add(1)
		}
		if harness.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}

// replayOnce reads a shard from an offset (-1 for the earliest) and checks its events. beyond is the number of offsets
// to read past the shard's end at the time of subscribing.
func (c *runner) replayOnce(ctx context.Context, p shardID, from int64, beyond int) error {
	o := subscribeRequest{stream: p.stream, shard: p.shard, start: "earliest", features: offeredFeatures}
	if from >= 0 {
		o.start = map[string]int64{"offset": from}
	}
	sub, err := c.target.subscribe(ctx, o)
	if err != nil {
		return err
	}
	defer sub.close()
	defer context.AfterFunc(ctx, sub.close)()
	if from >= 0 && sub.start != from || sub.start < 0 || sub.live < sub.start {
		c.check.Failf("%v: subscribed at %d, got start offset %d and live offset %d", p, from, sub.start, sub.live)
	}
	for next := sub.start; next < sub.live+int64(beyond); {
		e, end, err := sub.next(responseTimeout)
		if err != nil {
			return err
		}
		if end != nil {
			return c.checkEndMessage(p, next, end)
		}
		if err := c.checkContiguous(p, next, e); err != nil {
			return err
		}
		for i, v := range e.values {
			c.check.observeReplay(p, e.base+int64(i), v)
		}
		next = e.base + int64(len(e.values))
	}
	return nil
}

// checkLagNotification stalls a subscription until the server drops records. The subscriber must receive all earlier
// records and then the first dropped offset, and must be able to resume there without a gap.
func (c *runner) checkLagNotification(ctx context.Context, p shardID) error {
	began := time.Now()
	dropped, err := c.metric(ctx, metricDropped)
	if err != nil {
		return err
	}
	sub, err := c.target.subscribe(ctx, subscribeRequest{
		stream: p.stream, shard: p.shard, start: "latest", capacity: 4, window: smallWindow, features: offeredFeatures,
	})
	if err != nil {
		return err
	}
	defer sub.close()
	for {
		now, err := c.metric(ctx, metricDropped)
		if err != nil {
			return err
		}
		if now > dropped {
			break
		}
		if time.Since(began) > lagTimeout {
			return fmt.Errorf("%v: no records dropped for a stalled subscriber after %v", p, lagTimeout)
		}
		if err := harness.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
	next := sub.start
	for {
		e, end, err := sub.next(responseTimeout)
		if err != nil {
			return err
		}
		if end != nil {
			if err := c.checkEndMessage(p, next, end); !errors.Is(err, errLagged) {
				return err
			}
			break
		}
		if err := c.checkContiguous(p, next, e); err != nil {
			return err
		}
		for i, v := range e.values {
			c.check.observeReplay(p, e.base+int64(i), v)
		}
		next = e.base + int64(len(e.values))
	}
	c.forcedLags.Add(1)
	return c.replayOnce(ctx, p, next, 10)
}

const (
	// smallWindow is a flow control window, in bytes, that makes a stalled subscriber lag quickly.
	smallWindow = 8 << 10
	// lagTimeout is how long to wait for the server to drop a stalled subscriber's records.
	lagTimeout = 60 * time.Second
)
