package native

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// metricDropped names the counter of records dropped because a subscriber's queue was full.
const metricDropped = "felix_sub_queue_dropped_total"

const (
	dropCheckRate    = 60                      // records per second per stream
	slowQueueBatches = 8                       // queue capacity of the stalling subscriber
	drainedAfter     = 1500 * time.Millisecond // a queue counts as drained after this long without an event
)

// dropCheck verifies that the server's dropped-records metric equals the number of records that subscribers missed.
//
// It uses an ephemeral stream, where drops are silent, and a durable stream without lag notifications, where drops
// appear as offset gaps. Each has a publisher, a fast subscriber and one that stalls repeatedly. The counts are
// compared after the queues drain and every subscriber receives a sentinel record.
type dropCheck struct {
	c       *runner
	streams []*dropCheckStream
	wg      sync.WaitGroup

	mu   sync.Mutex
	errs []error
}

// dropCheckStream is one of the streams of a dropCheck, with its subscribers.
type dropCheckStream struct {
	name    string
	durable bool
	id      int32
	readers []*dropCheckReader
	sent    int64 // records published; owned by the publisher until it stops
}

// dropCheckReader is a subscriber that counts received and missed records.
type dropCheckReader struct {
	s         *dropCheckStream
	sub       *subscription
	stalls    bool
	drain     chan struct{} // closed to stop stalling
	got       int64
	gaps      int64 // missed records, according to offsets
	finished  chan struct{}
	lastEvent activityClock
}

// activityClock tracks the time since a reader's last event.
type activityClock struct {
	mu sync.Mutex
	at time.Time
}

func (q *activityClock) touch() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.at = time.Now()
}

func (q *activityClock) since() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	return time.Since(q.at)
}

// runDropCheck runs a dropCheck that publishes until stop is done.
func (c *runner) runDropCheck(ctx, stop context.Context, random *rand.Rand) error {
	x := &dropCheck{c: c}
	before, err := c.metric(ctx, metricDropped)
	if err != nil {
		return err
	}
	lags := c.lags.Load()
	for _, s := range []*dropCheckStream{{name: ephemeralStream}, {name: lossyStream, durable: true}} {
		s.id = c.nextDropCheckID // a unique publisher ID distinguishes this check's records
		c.nextDropCheckID++
		x.streams = append(x.streams, s)
		for _, stalls := range []bool{false, true} {
			r, err := x.newReader(ctx, s, stalls)
			if err != nil {
				return err
			}
			defer r.sub.close()
			s.readers = append(s.readers, r)
		}
	}
	publishing := sync.WaitGroup{}
	for _, s := range x.streams {
		publishing.Go(func() { x.addError(x.publish(ctx, stop, s, -1)) })
		for _, r := range s.readers {
			seed := random.Uint64()
			x.wg.Go(func() { x.addError(r.read(ctx, rand.New(rand.NewPCG(seed, 0)))) })
		}
	}
	publishing.Wait()
	if err := x.drain(ctx); err != nil {
		return err
	}
	after, err := c.metric(ctx, metricDropped)
	if err != nil {
		return err
	}
	x.compare(int64(after-before), c.lags.Load() > lags)
	return nil
}

func (x *dropCheck) addError(err error) {
	if err == nil {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.errs = append(x.errs, err)
}

func (x *dropCheck) failed() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	return errors.Join(x.errs...)
}

func (x *dropCheck) newReader(ctx context.Context, s *dropCheckStream, stalls bool) (*dropCheckReader, error) {
	o := subscribeRequest{stream: s.name, start: "latest", features: offeredFeatures &^ offerLagged}
	if stalls {
		o.capacity, o.window = slowQueueBatches, smallWindow
	}
	sub, err := x.c.target.subscribe(ctx, o)
	if err != nil {
		return nil, err
	}
	if s.durable != (sub.start >= 0) || stalls && sub.capacity != slowQueueBatches {
		x.c.check.Failf("%s: subscribed with start offset %d and capacity %d", s.name, sub.start, sub.capacity)
	}
	r := &dropCheckReader{s: s, sub: sub, stalls: stalls, drain: make(chan struct{}), finished: make(chan struct{})}
	r.lastEvent.touch()
	return r, nil
}

// sentinelNumber is the record number that tells the readers of a drop check to stop.
const sentinelNumber = 1 << 40

// publish publishes records until stop is done. If only is not negative, it publishes just that record number.
func (x *dropCheck) publish(ctx, stop context.Context, s *dropCheckStream, only int64) error {
	conn, err := x.c.target.dial(ctx, 0)
	if err != nil {
		return err
	}
	defer func() { _ = conn.CloseWithError(0, "") }()
	out, err := x.c.target.open(ctx, conn, offeredFeatures)
	if err != nil {
		return err
	}
	size := x.c.o.Size
	if x.c.o.TCP {
		size *= 6 // kernel buffers hold much more than smallWindow
	}
	tick := time.NewTicker(time.Second / dropCheckRate)
	defer tick.Stop()
	for request := uint64(1); ; request++ {
		number := only
		if only < 0 {
			select {
			case <-tick.C:
			case <-stop.Done():
				return nil
			}
			number = s.sent
		}
		p := publishRequest{request: request, stream: s.name, payloads: [][]byte{encodeValue(s.id, number, size)}}
		if _, err := out.out.Write(p.appendTo(nil)); err != nil {
			return err
		}
		a, err := out.readAck(responseTimeout)
		if err = errors.Join(err, a.err); err != nil {
			return fmt.Errorf("publish to %s: %w", s.name, err)
		}
		if s.durable != (a.offset >= 0) {
			return fmt.Errorf("publish to %s: unexpected offset %d", s.name, a.offset)
		}
		if only >= 0 {
			return nil
		}
		s.sent++
	}
}

// read counts events until the sentinel record arrives. It pauses at random if r.stalls is set.
func (r *dropCheckReader) read(ctx context.Context, random *rand.Rand) error {
	defer close(r.finished)
	defer context.AfterFunc(ctx, r.sub.close)()
	next, latest := r.sub.start, int64(-1)
	for stallAt := time.Now(); ; {
		if r.stalls && time.Now().After(stallAt) {
			stalled := time.NewTimer(4*time.Second + time.Duration(random.Int64N(int64(3*time.Second))))
			select {
			case <-stalled.C:
			case <-r.drain:
				stalled.Stop()
				r.stalls = false
			case <-ctx.Done():
				stalled.Stop()
				return context.Cause(ctx)
			}
			stallAt = time.Now().Add(500*time.Millisecond + time.Duration(random.Int64N(int64(time.Second))))
		}
		e, end, err := r.sub.next(responseTimeout)
		if err != nil {
			return fmt.Errorf("%s: %w", r.s.name, err)
		}
		if end != nil {
			return fmt.Errorf("%s: the event stream ended with %s", r.s.name, end.Type)
		}
		r.lastEvent.touch()
		if r.s.durable {
			r.gaps += e.base - next - e.skipped
			next = e.base + int64(len(e.values))
		}
		for _, v := range e.values {
			rec, ok := decodeValue(v)
			if !ok || rec.publisher != r.s.id || rec.number <= latest {
				return fmt.Errorf("%s: %v (%.60q) after number %d", r.s.name, rec, v, latest)
			}
			latest = rec.number
			if latest == sentinelNumber {
				return nil
			}
			r.got++
		}
	}
}

// drain stops the stalling, waits for the queues to empty and publishes the sentinel record.
func (x *dropCheck) drain(ctx context.Context) error {
	for _, s := range x.streams {
		for _, r := range s.readers {
			r.lastEvent.touch()
			close(r.drain)
		}
	}
	for _, s := range x.streams {
		for _, r := range s.readers {
			for r.lastEvent.since() < drainedAfter {
				if err := harness.Sleep(ctx, 100*time.Millisecond); err != nil {
					return err
				}
			}
		}
		x.addError(x.publish(ctx, ctx, s, sentinelNumber))
	}
	x.wg.Wait()
	return x.failed()
}

// compare checks the server's drop count against the missed records. others reports that unrelated subscribers also
// lagged.
func (x *dropCheck) compare(counted int64, others bool) {
	missed := int64(0)
	for _, s := range x.streams {
		for _, r := range s.readers {
			lost := s.sent - r.got
			missed += lost
			if s.durable && r.gaps != lost {
				x.c.check.Failf("%s: %d records missed, but offset gaps total %d", s.name, lost, r.gaps)
			}
			if !r.stalls && r.sub.capacity == 0 && lost > 0 {
				fmt.Printf("%s: the fast subscriber missed %d of %d records\n", s.name, lost, s.sent)
			}
		}
		x.c.dropCheckRecords.Add(s.sent)
	}
	x.c.missed.Add(missed)
	switch {
	case missed == 0:
		x.c.check.Failf("inconclusive: stalled subscribers missed no records")
	case counted < missed, counted > missed && !others:
		// The count may be higher only if it includes other lagging subscribers.
		x.c.check.Failf("subscribers missed %d records, the server counted %d", missed, counted)
	}
}

// sample returns the server's resource usage and the current acknowledgement count.
func (c *runner) sample(ctx context.Context) (usageSample, error) {
	out := usageSample{at: time.Now()}
	var err error
	if out.Usage, err = campaign.ReadUsage(ctx, c.server); err != nil {
		return out, err
	}
	out.acked, _, _ = c.check.counts()
	return out, nil
}

// metric scrapes one unlabelled metric from the server.
func (c *runner) metric(ctx context.Context, name string) (float64, error) {
	page, err := campaign.ScrapeMetrics(ctx, c.server)
	if err != nil {
		return 0, err
	}
	return page.Value(name)
}
