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

	"github.com/felixlog/felix/compat/bench/internal/gen"
	"github.com/felixlog/felix/compat/bench/internal/native"
)

// ingestLoad is a native publisher that sends pre-encoded frames.
type ingestLoad struct {
	spec *Spec
	conn *native.Conn
	out  *native.Stream
	wg   sync.WaitGroup

	// Pre-encoded publishes, without and with an ack request. Request IDs are patched into the latter.
	frames, ackedFrames [][]byte
	sent                int64 // publishes
	acksRequested       int64
	responses           atomic.Int64
	offset              atomic.Int64 // last acknowledged offset, or -1
	failed              atomic.Pointer[error]
	closing             atomic.Bool
	wake                chan struct{}
}

// maxPrebuiltBytes limits the payload size of each set of pre-encoded frames.
const maxPrebuiltBytes = 4 << 20

func newIngest(ctx context.Context, spec *Spec) (*ingestLoad, error) {
	in := &ingestLoad{spec: spec, wake: make(chan struct{}, 1)}
	if spec.PubSub == nil || spec.PubSub.Native == nil || spec.PubSub.Window < 1 || spec.PubSub.Batch < 1 {
		return in, errors.New("an ingest load needs a native server, a window and a batch")
	}
	batches := batchesOf(gen.Values(spec.RecordBytes), spec.PubSub.Batch)
	for _, b := range batches[:max(1, min(len(batches), maxPrebuiltBytes/(spec.RecordBytes*spec.PubSub.Batch)))] {
		for _, acked := range []bool{false, true} {
			f, err := native.AppendPublish(nil, spec.PubSub.Stream, 0, acked, b...)
			if err != nil {
				return in, err
			}
			if acked {
				in.ackedFrames = append(in.ackedFrames, f)
			} else {
				in.frames = append(in.frames, f)
			}
		}
	}
	var err error
	if in.conn, err = spec.PubSub.Native.Dial(ctx); err != nil {
		return in, err
	}
	if in.out, err = in.conn.Open(ctx); err != nil {
		return in, err
	}
	in.wg.Go(func() {
		err := in.out.Acks(func(n int, offset int64) {
			in.offset.Store(offset)
			in.responses.Add(int64(n))
			in.notify()
		})
		if !in.closing.Load() {
			in.failed.CompareAndSwap(nil, &err)
			in.notify()
		}
	})
	return in, nil
}

func (in *ingestLoad) notify() {
	select {
	case in.wake <- struct{}{}:
	default:
	}
}

func (in *ingestLoad) close() {
	in.closing.Store(true)
	if in.conn != nil {
		_ = in.conn.Close()
	}
	in.wg.Wait()
}

// next returns the next publish frame. The buffer is reused after len(in.frames) calls.
func (in *ingestLoad) next(acked bool) []byte {
	i := int(in.sent) % len(in.frames)
	in.sent++
	if !acked {
		return in.frames[i]
	}
	in.acksRequested++
	f := in.ackedFrames[i]
	binary.BigEndian.PutUint64(f[native.HeaderBytes:], uint64(in.acksRequested))
	return f
}

// wait blocks until at most n publishes are unacknowledged.
func (in *ingestLoad) wait(ctx context.Context, n int64) error {
	var timeout <-chan time.Time
	for {
		if err := in.failed.Load(); err != nil {
			return *err
		}
		if in.acksRequested-in.responses.Load() <= n {
			return nil
		}
		if timeout == nil {
			t := time.NewTimer(stallTimeout)
			defer t.Stop()
			timeout = t.C
		}
		select {
		case <-in.wake:
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout:
			return fmt.Errorf("%d publishes, %d acknowledged", in.acksRequested, in.responses.Load())
		}
	}
}

// run publishes for d. A final acknowledged publish confirms that the server processed all earlier ones.
func (in *ingestLoad) run(ctx context.Context, d time.Duration) error {
	window := int64(in.spec.PubSub.Window)
	for until := time.Now().Add(d); time.Now().Before(until); {
		if err := in.out.Write(in.next(in.spec.PubSub.Acked)); err != nil {
			return err
		}
		if err := in.wait(ctx, window-1); err != nil {
			return err
		}
	}
	if err := in.out.Write(in.next(true)); err != nil {
		return err
	}
	return in.wait(ctx, 0)
}

// runSingles keeps Window single-record publishes in flight for d, refilling the window with one write.
func (in *ingestLoad) runSingles(ctx context.Context, d time.Duration) error {
	window := int64(in.spec.PubSub.Window)
	var b []byte
	for until := time.Now().Add(d); time.Now().Before(until); {
		b = b[:0]
		for free := window - (in.acksRequested - in.responses.Load()); free > 0; free-- {
			b = append(b, in.next(true)...)
		}
		if err := in.out.Write(b); err != nil {
			return err
		}
		if err := in.wait(ctx, window-1); err != nil {
			return err
		}
	}
	return in.wait(ctx, 0)
}

// runIngest runs the Ingest or Singles load.
func runIngest(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	in, err := newIngest(ctx, spec)
	defer in.close()
	if err != nil {
		return nil, err
	}
	run := in.run
	if spec.Kind == Singles {
		run = in.runSingles
	}
	if err := in.run(ctx, 0); err != nil { // one publish, to learn the first offset
		return nil, err
	}
	first := in.offset.Load()
	if err := run(ctx, seconds(spec.WarmSeconds)); err != nil {
		return nil, fmt.Errorf("warm-up: %w", err)
	}
	sent := in.sent
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	res := &Result{}
	if err := errors.Join(run(ctx, seconds(spec.Seconds)), m.end(res)); err != nil {
		return nil, err
	}
	per := int64(spec.PubSub.Batch)
	res.Records, res.AllRecords = (in.sent-sent)*per, in.sent*per
	res.Bytes = res.Records * int64(spec.RecordBytes)
	// Offsets have no gaps, so the last one gives the number of stored records.
	if o := in.offset.Load(); o >= 0 && o+per-first != res.AllRecords {
		return nil, fmt.Errorf("%d records published, %d stored", res.AllRecords, o+per-first)
	}
	return res, nil
}
