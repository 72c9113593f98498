package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/gen"
	"github.com/felixlog/felix/compat/bench/internal/hist"
)

// deliveryLoad runs one publisher and its subscribers in this process.
type deliveryLoad struct {
	spec   *Spec
	bus    pubSub
	subs   []*receiver
	failed atomic.Pointer[error]
	// closing suppresses the errors caused by closing the clients.
	closing atomic.Bool
	wake    chan struct{} // signals subscriber progress or failure to the publisher
	sent    int64         // records
}

// receiver holds one subscriber's record count and latencies.
type receiver struct {
	received    atomic.Int64
	measureFrom atomic.Int64 // start of the measurement, in nanoseconds since epoch
	end         [2]hist.Hist // for RecordBytes and OtherRecordBytes
	_           [64]byte     // prevents false sharing
}

// wakeEvery is the number of batches after which a subscriber wakes the publisher. Window must be a multiple of it.
const wakeEvery = 32

// stallTimeout limits each wait for deliveries or acknowledgements.
const stallTimeout = 30 * time.Second

// newDeliveries connects publisher and subscribers.
func newDeliveries(ctx context.Context, spec *Spec) (*deliveryLoad, error) {
	d := &deliveryLoad{spec: spec, wake: make(chan struct{}, 1)}
	var err error
	d.bus, err = newPubSub(ctx, spec.PubSub, d.fail)
	if err != nil {
		return d, err
	}
	for range spec.PubSub.Fanout {
		r := &receiver{}
		r.measureFrom.Store(1 << 62)
		d.subs = append(d.subs, r)
		deliver := d.countingHandler(r)
		if spec.Kind == Deliver {
			deliver = d.latencyHandler(r)
		}
		if err := d.bus.subscribe(ctx, deliver, d.fail); err != nil {
			return d, err
		}
	}
	return d, nil
}

func (d *deliveryLoad) close() {
	d.closing.Store(true)
	if d.bus != nil {
		d.bus.close()
	}
}

func (d *deliveryLoad) fail(err error) {
	if err == nil || d.closing.Load() {
		return
	}
	d.failed.CompareAndSwap(nil, &err)
	d.notify()
}

func (d *deliveryLoad) notify() {
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// countingHandler returns a subscriber callback that only counts records.
func (d *deliveryLoad) countingHandler(r *receiver) func([]byte) {
	every := int64(wakeEvery * d.spec.PubSub.Batch)
	return func([]byte) {
		if r.received.Add(1)%every == 0 {
			d.notify()
		}
	}
}

// latencyHandler returns a subscriber callback that measures latency from each record's timestamp.
func (d *deliveryLoad) latencyHandler(r *receiver) func([]byte) {
	return func(payload []byte) {
		now := time.Now()
		if t := stampOf(payload); int64(t.Sub(epoch)) >= r.measureFrom.Load() {
			h := &r.end[0]
			if len(payload) != d.spec.RecordBytes {
				h = &r.end[1]
			}
			h.Add(now.Sub(t))
		}
		r.received.Add(1)
	}
}

// slowest returns the lowest record count among the subscribers.
func (d *deliveryLoad) slowest() int64 {
	n := d.sent
	for _, r := range d.subs {
		n = min(n, r.received.Load())
	}
	return n
}

// wait waits until every subscriber has n records.
func (d *deliveryLoad) wait(ctx context.Context, n int64) error {
	var late <-chan time.Time
	for {
		if err := d.failed.Load(); err != nil {
			return *err
		}
		if d.slowest() >= n {
			return nil
		}
		if late == nil {
			t := time.NewTimer(stallTimeout)
			defer t.Stop()
			late = t.C
		}
		select {
		case <-d.wake:
		case <-ctx.Done():
			return ctx.Err()
		case <-late:
			return fmt.Errorf("%d records sent, but the slowest subscriber received only %d", d.sent, d.slowest())
		}
	}
}

// drain waits until everything sent is received.
func (d *deliveryLoad) drain(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	done := make(chan struct{})
	defer func() { <-done }()
	go func() {
		defer close(done)
		for {
			select {
			case <-tick.C:
				d.notify()
			case <-ctx.Done():
				return
			}
		}
	}()
	err := d.wait(ctx, d.sent)
	cancel()
	return err
}

// checkCounts verifies that each subscriber received exactly as many records as were sent.
func (d *deliveryLoad) checkCounts() error {
	for i, r := range d.subs {
		if n := r.received.Load(); n != d.sent {
			return fmt.Errorf("subscriber %d received %d records, %d were sent", i, n, d.sent)
		}
	}
	return nil
}

// latencies merges the latencies of all subscribers for each record size.
func (d *deliveryLoad) latencies(sizes [2]int) map[int]Quantiles {
	bySize := map[int]Quantiles{}
	for i, size := range slices.Compact(sizes[:]) {
		var h hist.Hist
		for _, r := range d.subs {
			h.Merge(&r.end[i])
		}
		bySize[size] = QuantilesOf(&h)
	}
	return bySize
}

// runDeliver runs the Deliver load, which measures latency from the scheduled send time to each subscriber.
func runDeliver(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	if spec.PubSub == nil || spec.PubSub.Batch != 1 || spec.Rate <= 0 || spec.RecordBytes < 16 || spec.PubSub.Fanout < 1 {
		return nil, errors.New("a delivery load needs a rate, subscribers and single records of at least 16 bytes")
	}
	d, err := newDeliveries(ctx, spec)
	defer d.close()
	if err != nil {
		return nil, err
	}
	sizes := [2]int{spec.RecordBytes, cmp.Or(spec.PubSub.OtherRecordBytes, spec.RecordBytes)}
	pools := [2][][]byte{gen.Values(sizes[0]), gen.Values(sizes[1])}
	one := make([][]byte, 1)
	send := func(i int64, intended time.Time) {
		values := pools[i%2]
		one[0] = stamped(values[int(i)%len(values)], intended)
		if err := d.bus.publish(one); err != nil {
			d.fail(err)
		}
		d.sent++
	}
	pace(ctx, true, spec.Rate, seconds(spec.WarmSeconds), send)
	if err := d.drain(ctx); err != nil {
		return nil, fmt.Errorf("warm-up: %w", err)
	}
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	measureFrom := int64(time.Since(epoch))
	for _, r := range d.subs {
		r.measureFrom.Store(measureFrom)
	}
	res := &Result{}
	res.Records = pace(ctx, true, spec.Rate, seconds(spec.Seconds), send)
	err = d.drain(ctx)
	if err := errors.Join(err, m.end(res), d.checkCounts()); err != nil {
		return nil, err
	}
	d.close()
	res.BySize, res.AllRecords = d.latencies(sizes), d.sent
	res.Deliveries = res.Records * int64(spec.PubSub.Fanout)
	res.Bytes = res.Deliveries * int64(sizes[0]+sizes[1]) / 2
	return res, nil
}

// runFanout runs the Fanout load. The publisher stays at most Window batches ahead of the slowest subscriber.
func runFanout(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	if spec.PubSub == nil || spec.PubSub.Fanout < 1 || spec.PubSub.Window < 2*wakeEvery ||
		spec.PubSub.Window%wakeEvery != 0 {
		return nil, fmt.Errorf("a fanout load needs subscribers and a window that is a multiple of %d, at least twice that", wakeEvery)
	}
	d, err := newDeliveries(ctx, spec)
	defer d.close()
	if err != nil {
		return nil, err
	}
	batches := batchesOf(gen.Values(spec.RecordBytes), spec.PubSub.Batch)
	ahead := int64(spec.PubSub.Window * spec.PubSub.Batch)
	run := func(d2 time.Duration) error {
		for until := time.Now().Add(d2); time.Now().Before(until); {
			b := batches[int(d.sent)/spec.PubSub.Batch%len(batches)]
			if err := d.bus.publish(b); err != nil {
				return err
			}
			d.sent += int64(len(b))
			if err := d.wait(ctx, d.sent-ahead); err != nil {
				return err
			}
		}
		return nil
	}
	if err := run(seconds(spec.WarmSeconds)); err != nil {
		return nil, fmt.Errorf("warm-up: %w", err)
	}
	// The window is full at both ends of the measurement, so records in flight cancel out.
	received := func() (n int64) {
		for _, r := range d.subs {
			n += r.received.Load()
		}
		return n
	}
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	before, sent := received(), d.sent
	res := &Result{}
	if err := errors.Join(run(seconds(spec.Seconds)), m.end(res)); err != nil {
		return nil, err
	}
	res.Deliveries = received() - before
	res.Records = d.sent - sent
	if err := errors.Join(d.drain(ctx), d.checkCounts()); err != nil {
		return nil, err
	}
	res.Bytes = res.Deliveries * int64(spec.RecordBytes)
	res.AllRecords = d.sent
	return res, nil
}

// batchesOf splits values into full batches and discards the remainder.
func batchesOf(values [][]byte, size int) [][][]byte {
	var out [][][]byte
	for len(values) >= size {
		out = append(out, values[:size])
		values = values[size:]
	}
	return out
}
