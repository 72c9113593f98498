package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/bench/internal/gen"
)

// recordsPerAlloc is the number of records allocated together, to keep client overhead low.
const recordsPerAlloc = 512

// franzProducer is a franz-go producer with its record counts.
type franzProducer struct {
	cl     *kgo.Client
	n      int64 // records sent
	acked  atomic.Int64
	failed atomic.Pointer[error]
}

// done is the produce callback.
func (p *franzProducer) done(_ *kgo.Record, err error) {
	if err != nil {
		p.failed.CompareAndSwap(nil, &err)
		return
	}
	p.acked.Add(1)
}

// send produces values until limit bytes are sent or until is past, then waits for the acknowledgements.
func (p *franzProducer) send(
	ctx context.Context, spec *Spec, values [][]byte, limit int64, until time.Time,
) (records int64, err error) {
	perBatch := int64(max(1, spec.BatchBytes/(spec.RecordBytes+12))) // fill one partition's batch at a time
	size := int64(len(values[0]))
	for records*size < limit && (until.IsZero() || time.Now().Before(until)) {
		recs := make([]kgo.Record, recordsPerAlloc)
		for i := range recs {
			r := &recs[i]
			r.Partition, r.Value = int32(p.n/perBatch%int64(spec.Partitions)), values[int(p.n)%len(values)]
			p.n++
			p.cl.Produce(ctx, r, p.done)
		}
		records += recordsPerAlloc
		if err := p.failed.Load(); err != nil {
			return records, *err
		}
	}
	if err := p.cl.Flush(ctx); err != nil {
		return records, err
	}
	if err := p.failed.Load(); err != nil {
		return records, *err
	}
	return records, nil
}

// runProduce runs the Produce load with franz-go.
func runProduce(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	values := gen.Values(spec.RecordBytes)
	producers := make([]*franzProducer, max(spec.Producers, 1))
	for i := range producers {
		cl, err := kgo.NewClient(producerOpts(spec)...)
		if err != nil {
			return nil, err
		}
		defer cl.Close()
		if err := ping(ctx, cl); err != nil {
			return nil, err
		}
		producers[i] = &franzProducer{cl: cl}
	}
	phase := func(bytes int64, seconds float64) (int64, error) {
		return eachProducer(producers, func(p *franzProducer) (int64, error) {
			return p.send(ctx, spec, values, bytes/int64(len(producers)), deadline(seconds))
		})
	}
	if spec.WarmBytes > 0 {
		if _, err := phase(spec.WarmBytes, spec.WarmSeconds); err != nil {
			return nil, fmt.Errorf("warm-up: %w", err)
		}
	}
	res := &Result{}
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	if res.Records, err = phase(spec.Bytes, spec.Seconds); err != nil {
		return nil, err
	}
	if err := m.end(res); err != nil {
		return nil, err
	}
	res.Bytes = res.Records * int64(spec.RecordBytes)
	for _, p := range producers {
		if p.acked.Load() != p.n {
			return nil, fmt.Errorf("%d records sent, %d acknowledged", p.n, p.acked.Load())
		}
		res.AllRecords += p.n
	}
	return res, nil
}

// eachProducer calls f concurrently for each producer and sums the results.
func eachProducer[P any](producers []P, f func(P) (int64, error)) (int64, error) {
	var wg sync.WaitGroup
	var total atomic.Int64
	errs := make([]error, len(producers))
	for i, p := range producers {
		wg.Go(func() {
			n, err := f(p)
			total.Add(n)
			errs[i] = err
		})
	}
	wg.Wait()
	return total.Load(), errors.Join(errs...)
}

func deadline(seconds float64) time.Time {
	if seconds <= 0 {
		return time.Time{}
	}
	return time.Now().Add(time.Duration(seconds * float64(time.Second)))
}
