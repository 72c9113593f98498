package load

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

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

// openLoop produces records at a fixed rate and measures acknowledgement and end-to-end latency. Every consumer reads
// every record.
type openLoop struct {
	spec      *Spec
	producers []*kgo.Client
	consumers []*kgo.Client
	values    [][]byte

	mu       sync.Mutex // guards ack and end
	ack, end hist.Hist
	sent     int64
	acked    atomic.Int64
	received atomic.Int64
	failed   atomic.Pointer[error]
	wg       sync.WaitGroup
}

func newOpenLoop(spec *Spec) *openLoop {
	return &openLoop{spec: spec, values: spec.values()}
}

func (f *openLoop) addProducer(ctx context.Context, opts ...kgo.Opt) error {
	cl, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	f.producers = append(f.producers, cl)
	return ping(ctx, cl)
}

// addConsumer starts a consumer, which runs until its client is closed or ctx ends.
func (f *openLoop) addConsumer(ctx context.Context, opts ...kgo.Opt) error {
	cl, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	f.consumers = append(f.consumers, cl)
	f.wg.Go(func() {
		for {
			fetches := cl.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				f.failed.CompareAndSwap(nil, new(fmt.Errorf("fetch: %w", err)))
				return
			}
			now := time.Now()
			f.mu.Lock()
			fetches.EachRecord(func(r *kgo.Record) { f.end.Add(now.Sub(stampOf(r.Value))) })
			f.mu.Unlock()
			f.received.Add(int64(fetches.NumRecords()))
		}
	})
	return ping(ctx, cl)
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

// send returns a pace callback that uses the producers round-robin. It sends one record, or RecordsPerKey with a key.
func (f *openLoop) send(ctx context.Context) func(int64, time.Time) {
	done := f.done
	return func(i int64, intended time.Time) {
		var key []byte
		if f.spec.RecordsPerKey > 0 {
			key = strconv.AppendInt(nil, f.sent, 10)
		} else if f.spec.Keys > 0 {
			key = strconv.AppendInt(nil, f.sent%f.spec.Keys, 10)
		}
		for range max(f.spec.RecordsPerKey, 1) {
			r := &kgo.Record{Key: key, Value: stamped(f.values[int(f.sent)%len(f.values)], intended)}
			f.sent++
			f.producers[int(i)%len(f.producers)].Produce(ctx, r, done)
		}
	}
}

// done is the produce callback. It records the acknowledgement latency or the first error.
func (f *openLoop) done(r *kgo.Record, err error) {
	if err != nil {
		f.failed.CompareAndSwap(nil, new(err))
		return
	}
	latency := time.Since(stampOf(r.Value))
	f.mu.Lock()
	f.ack.Add(latency)
	f.mu.Unlock()
	f.acked.Add(1)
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
	deliveries := f.sent * int64(len(f.consumers))
	for f.received.Load() < deliveries {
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
	if f.acked.Load() != f.sent || f.received.Load() != deliveries {
		return fmt.Errorf("%d records sent, %d acknowledged, %d received", f.sent, f.acked.Load(), f.received.Load())
	}
	return nil
}

// step measures a constant rate of records. No record is in flight when it returns.
func (f *openLoop) step(ctx context.Context, rate float64, d time.Duration, out io.Writer) (*Result, error) {
	m, err := startMeter(out, f.spec)
	if err != nil {
		return nil, err
	}
	exact := f.spec.Kind == Latency && rate <= maxExactRate
	before := f.sent
	pace(ctx, exact, rate/float64(max(f.spec.RecordsPerKey, 1)), d, f.send(ctx))
	res := &Result{Records: f.sent - before, AllRecords: f.sent}
	res.Bytes = res.Records * int64(f.spec.RecordBytes)
	err = errors.Join(f.drain(ctx), m.end(res))
	f.mu.Lock()
	defer f.mu.Unlock()
	res.Ack, res.EndToEnd = new(QuantilesOf(&f.ack)), new(QuantilesOf(&f.end))
	f.ack, f.end = hist.Hist{}, hist.Hist{}
	return res, err
}

// runLatency runs the Latency load, after a warm-up at the same rate.
func runLatency(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	f := newOpenLoop(spec)
	defer f.close()
	for range spec.Consumers {
		if err := f.addConsumer(ctx, consumerOpts(spec)...); err != nil {
			return nil, err
		}
	}
	if err := f.addProducer(ctx, producerOpts(spec)...); err != nil {
		return nil, err
	}
	if _, err := f.step(ctx, spec.Rate, seconds(spec.WarmSeconds), io.Discard); err != nil {
		return nil, fmt.Errorf("warm-up: %w", err)
	}
	return f.step(ctx, spec.Rate, seconds(spec.Seconds), out)
}
