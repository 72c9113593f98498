package load

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/bench/internal/gen"
	"github.com/felixlog/felix/compat/bench/internal/hist"
)

// epoch is the origin of the timestamps in records. Producers and consumers share this process's monotonic clock.
var epoch = time.Now()

// stamped returns a copy of value that starts with the intended send time.
func stamped(value []byte, intended time.Time) []byte {
	v := append([]byte(nil), value...)
	binary.BigEndian.PutUint64(v, uint64(intended.Sub(epoch)))
	return v
}

// stampOf returns the intended send time of a record made by stamped.
func stampOf(value []byte) time.Time {
	return epoch.Add(time.Duration(binary.BigEndian.Uint64(value)))
}

// openLoop produces records at a fixed rate and measures acknowledgement and end-to-end latency.
type openLoop struct {
	spec      *Spec
	producers []*kgo.Client
	consumers []*kgo.Client
	w         *wireStats
	values    [][]byte
	choose    []func(int64) int32

	// measureFrom is the start of the measurement, in nanoseconds since epoch.
	measureFrom atomic.Int64
	mu          sync.Mutex // guards ack
	ack         hist.Hist
	end         []hist.Hist // end-to-end latency, by consumer
	sent        int64
	acked       atomic.Int64
	received    atomic.Int64
	failed      atomic.Pointer[error]
	wg          sync.WaitGroup
}

// newOpenLoop connects the clients and divides the partitions among the consumers. They start at the earliest offset,
// because looking up the log end would race with the first records.
func newOpenLoop(ctx context.Context, spec *Spec) (*openLoop, error) {
	f := &openLoop{
		spec: spec, w: &wireStats{}, values: gen.Values(spec.RecordBytes),
		end: make([]hist.Hist, spec.Consumers),
	}
	f.measureFrom.Store(1 << 62)
	for i := range spec.Consumers {
		var mine []int32
		for p := i; p < spec.Partitions; p += spec.Consumers {
			mine = append(mine, int32(p))
		}
		cl, err := kgo.NewClient(consumerOpts(spec, spec.Topic, mine, kgo.NewOffset().AtStart(), f.w)...)
		if err != nil {
			return f, err
		}
		f.consumers = append(f.consumers, cl)
		if err := ping(ctx, cl); err != nil {
			return f, err
		}
	}
	for i := range max(spec.Producers, 1) {
		opts, err := producerOpts(spec, f.w)
		if err != nil {
			return f, err
		}
		cl, err := kgo.NewClient(opts...)
		if err != nil {
			return f, err
		}
		f.producers = append(f.producers, cl)
		f.choose = append(f.choose, partitioner(spec, i))
		if err := ping(ctx, cl); err != nil {
			return f, err
		}
	}
	return f, nil
}

// close closes the clients and waits for the consumers.
func (f *openLoop) close() {
	for _, cl := range f.producers {
		cl.Close()
	}
	for _, cl := range f.consumers {
		cl.Close()
	}
	f.wg.Wait()
}

// consume starts a goroutine for each consumer, which ends when its client is closed or ctx ends.
func (f *openLoop) consume(ctx context.Context) {
	for i, cl := range f.consumers {
		f.wg.Go(func() {
			for {
				fetches := cl.PollFetches(ctx)
				if fetches.IsClientClosed() || ctx.Err() != nil {
					return
				}
				for _, e := range fetches.Errors() {
					err := fmt.Errorf("fetch of %s %d: %w", e.Topic, e.Partition, e.Err)
					f.failed.CompareAndSwap(nil, &err)
					return
				}
				now := time.Now()
				measureFrom := epoch.Add(time.Duration(f.measureFrom.Load()))
				fetches.EachRecord(func(r *kgo.Record) {
					if t := stampOf(r.Value); !t.Before(measureFrom) {
						f.end[i].Add(now.Sub(t))
					}
				})
				f.received.Add(int64(fetches.NumRecords()))
			}
		})
	}
}

// send returns a pace callback that uses the producers round-robin.
func (f *openLoop) send(ctx context.Context) func(int64, time.Time) {
	return func(i int64, intended time.Time) {
		k := int(i % int64(len(f.producers)))
		r := &kgo.Record{Topic: f.spec.Topic, Value: stamped(f.values[int(i)%len(f.values)], intended)}
		if f.choose[k] != nil {
			r.Partition = f.choose[k](i)
		}
		f.sent++
		f.producers[k].Produce(ctx, r, f.done)
	}
}

// done is the produce callback. It records the acknowledgement latency or the first error.
func (f *openLoop) done(r *kgo.Record, err error) {
	if err != nil {
		f.failed.CompareAndSwap(nil, &err)
		return
	}
	f.acked.Add(1)
	now := time.Now()
	if t := stampOf(r.Value); int64(t.Sub(epoch)) >= f.measureFrom.Load() {
		f.mu.Lock()
		f.ack.Add(now.Sub(t))
		f.mu.Unlock()
	}
}

// drain waits until everything sent is acknowledged and received.
func (f *openLoop) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 60*time.Second)
	defer cancel()
	for _, cl := range f.producers {
		if err := cl.Flush(ctx); err != nil {
			return err
		}
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for len(f.consumers) > 0 && f.received.Load() < f.sent {
		if f.failed.Load() != nil {
			break
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d records sent, %d received: %w", f.sent, f.received.Load(), ctx.Err())
		case <-tick.C:
		}
	}
	if err := f.failed.Load(); err != nil {
		return *err
	}
	if f.acked.Load() != f.sent || (len(f.consumers) > 0 && f.received.Load() != f.sent) {
		return fmt.Errorf("%d records sent, %d acknowledged, %d received", f.sent, f.acked.Load(), f.received.Load())
	}
	return nil
}

// runOpenLoop runs the Latency or Sustain load, after a warm-up at the same rate.
func runOpenLoop(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	if spec.Rate <= 0 || spec.RecordBytes < 16 {
		return nil, errors.New("an open loop needs a rate and records of at least 16 bytes")
	}
	f, err := newOpenLoop(ctx, spec)
	defer f.close()
	if err != nil {
		return nil, err
	}
	f.consume(ctx)
	exact := spec.Kind == Latency && spec.Rate <= maxExactRate
	// Always warm up briefly, so that connections are open and consumers are long-polling.
	pace(ctx, exact, spec.Rate, time.Duration(max(spec.WarmSeconds, 0.1)*float64(time.Second)), f.send(ctx))
	if err := f.drain(ctx); err != nil {
		return nil, fmt.Errorf("warm-up: %w", err)
	}
	res := &Result{}
	stop := func() []int64 { return nil }
	if spec.Kind == Sustain {
		stop = sampleRSS(spec.ServerPID)
	}
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	wireBefore := f.w.written.Load() + f.w.read.Load()
	f.measureFrom.Store(int64(time.Since(epoch)))
	res.Records = pace(ctx, exact, spec.Rate, time.Duration(spec.Seconds*float64(time.Second)), f.send(ctx))
	err = f.drain(ctx)
	if err := errors.Join(err, m.end(res)); err != nil {
		return nil, err
	}
	res.RSS = stop()
	res.Bytes = res.Records * int64(spec.RecordBytes)
	res.WireBytes = f.w.written.Load() + f.w.read.Load() - wireBefore
	res.AllRecords = f.sent
	end := &hist.Hist{}
	for i := range f.end {
		end.Merge(&f.end[i])
	}
	ack, e2e := QuantilesOf(&f.ack), QuantilesOf(end)
	res.Ack, res.EndToEnd = &ack, &e2e
	return res, nil
}
