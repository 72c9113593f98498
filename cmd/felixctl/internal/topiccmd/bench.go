package topiccmd

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/internal/units"
)

// benchFlags holds the flags of the bench subcommands.
type benchFlags struct {
	warmup, records, size, concurrency, fanout int
}

const (
	// maxBenchRecords limits the number of records, and so the memory used for latency samples.
	maxBenchRecords = 1_000_000
	// benchHeaderBytes is the size of the payload prefix: run ID, sequence number and send time, 8 bytes each.
	benchHeaderBytes = 24
)

// BenchResult is the output of a benchmark. Latency runs from the publish call to the acknowledgement (ingest) or to
// the delivery (latency and fanout).
type BenchResult struct {
	Bench       string  `json:"bench"`
	Stream      string  `json:"topic"`
	Records     int     `json:"records"`
	Bytes       int     `json:"record_bytes"`
	Concurrency int     `json:"concurrency"`
	Fanout      int     `json:"fanout"`
	Measured    int     `json:"measured"` // acknowledgements or deliveries received
	Lost        int     `json:"lost"`     // expected deliveries that never arrived
	Seconds     float64 `json:"seconds"`
	PerSecond   float64 `json:"per_second"`
	MiBPerSec   float64 `json:"mib_per_second"`
	P50Ms       float64 `json:"p50_ms"`
	P99Ms       float64 `json:"p99_ms"`
	MaxMs       float64 `json:"max_ms"`
}

func (a *app) benchCommand() *cobra.Command {
	return cli.ParentCommand("bench", "Benchmark latency, fan-out or ingest by writing records to a topic", nil,
		a.benchSubcommand("latency", "Measure publish-to-delivery latency, one record at a time", 1,
			benchLatency),
		a.benchSubcommand("fanout", "Measure delivery latency and rate with several subscribers", 1,
			benchFanout),
		a.benchSubcommand("ingest", "Measure acknowledgement latency and rate with concurrent publishers", 64,
			benchIngest))
}

// benchSubcommand returns a bench subcommand that measures with run. concurrency is the default number of records in
// flight.
func (a *app) benchSubcommand(
	name, short string, concurrency int, run func(context.Context, *nativeconn.Conn, *benchRun) error,
) *cobra.Command {
	var f benchFlags
	bench := &cobra.Command{
		Use: name + " TOPIC", Short: short, Args: cli.ExactArgs(1), ValidArgsFunction: a.CompleteStreams(false),
		Example: "  felixctl bench " + name + " scratch",
		Long:    short + ".\n\nThe records remain in the topic, so use a scratch topic. Warm-up records are not measured.",
	}
	fl := bench.Flags()
	fl.IntVar(&f.warmup, "warmup", 500, "number of warm-up records to publish before measuring")
	fl.IntVar(&f.records, "records", 5000, "number of records to measure")
	f.size = 256
	fl.Func("bytes", "record `size` (default 256)", func(text string) error {
		n, err := units.Bytes.Parse(text)
		f.size = int(min(n, math.MaxInt32))
		return err
	})
	f.concurrency, f.fanout = concurrency, 1
	switch name {
	case "fanout":
		fl.IntVar(&f.fanout, "fanout", 10, "number of subscribers")
		fl.IntVar(&f.concurrency, "concurrency", 1, "maximum number of records in flight")
	case "ingest":
		fl.IntVar(&f.concurrency, "concurrency", concurrency, "maximum number of records in flight")
	}
	bench.RunE = func(cmd *cobra.Command, args []string) error {
		if err := f.validate(); err != nil {
			return err
		}
		return nativeconn.With(a.App, func(ctx context.Context, n *nativeconn.Conn, args []string) error {
			s, _, err := n.FindStream(ctx, args[0])
			if err != nil {
				return err
			}
			b := &benchRun{flags: f, stream: s, start: time.Now()}
			_, _ = rand.Read(b.id[:]) // never fails
			b.result = BenchResult{
				Bench: name, Stream: b.stream.String(), Bytes: f.size, Concurrency: f.concurrency, Fanout: f.fanout,
			}
			if b.publisher, err = n.NewPublisher(b.stream, client.PublisherOptions{
				AckOnCommit: true, DeliveryTimeout: a.Timeout,
			}); err != nil {
				return n.WrapError(ctx, "publish to "+b.stream.String(), err)
			}
			if err := run(ctx, n, b); err != nil {
				return n.WrapError(ctx, "bench "+b.stream.String(), err)
			}
			return a.printBench(b.finish())
		})(cmd, args)
	}
	return bench
}

func (f *benchFlags) validate() error {
	switch {
	case f.records < 1 || f.records > maxBenchRecords || f.warmup < 0 || f.warmup > maxBenchRecords:
		return cli.UsageErrorf("--records must be between 1 and %d, and --warmup between 0 and %[1]d", maxBenchRecords)
	case f.size < benchHeaderBytes || f.size > 8<<20:
		return cli.UsageErrorf("--bytes must be between %d and %d", benchHeaderBytes, 8<<20)
	case f.concurrency < 1 || f.concurrency > 10_000:
		return cli.UsageErrorf("--concurrency must be between 1 and 10000")
	case f.fanout < 1 || f.fanout > 1000:
		return cli.UsageErrorf("--fanout must be between 1 and 1000")
	case f.records*f.fanout > 10*maxBenchRecords:
		return cli.UsageErrorf("--records times --fanout must not exceed %d", 10*maxBenchRecords)
	}
	return nil
}

// benchRun holds the state of one benchmark run.
type benchRun struct {
	flags     benchFlags
	stream    client.Stream
	publisher *client.Publisher
	id        [8]byte
	start     time.Time
	result    BenchResult

	mu        sync.Mutex
	latencies []time.Duration // guarded by mu
}

// payload returns a record value stamped with the run ID, the sequence number and the current time.
func (b *benchRun) payload(number int) []byte {
	p := make([]byte, b.flags.size)
	copy(p, b.id[:])
	binary.BigEndian.PutUint64(p[8:], uint64(number))
	binary.BigEndian.PutUint64(p[16:], uint64(time.Since(b.start)))
	return p
}

// parse decodes the header written by payload. ok is false if the record does not belong to this run.
func (b *benchRun) parse(p []byte) (number int, sent time.Duration, ok bool) {
	if len(p) < benchHeaderBytes || [8]byte(p[:8]) != b.id {
		return 0, 0, false
	}
	return int(binary.BigEndian.Uint64(p[8:])), time.Duration(binary.BigEndian.Uint64(p[16:])), true
}

// observe records one latency sample.
func (b *benchRun) observe(d time.Duration) {
	b.mu.Lock()
	b.latencies = append(b.latencies, d)
	b.mu.Unlock()
}

// publish concurrently sends n records, numbered from first, and calls onAck with the latency of each.
func (b *benchRun) publish(ctx context.Context, first, n int, onAck func(time.Duration)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var wg sync.WaitGroup
	for worker := range min(b.flags.concurrency, n) {
		key := []byte(strconv.Itoa(worker)) // distinct keys spread the load across shards
		wg.Go(func() {
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				start := time.Now()
				if _, err := b.publisher.Publish(ctx, client.Record{Key: key, Value: b.payload(first + i)}); err != nil {
					cancel(err)
					return
				}
				onAck(time.Since(start))
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

func benchIngest(ctx context.Context, n *nativeconn.Conn, b *benchRun) error {
	if err := b.publish(ctx, 0, b.flags.warmup, func(time.Duration) {}); err != nil {
		return err
	}
	start := time.Now()
	err := b.publish(ctx, b.flags.warmup, b.flags.records, b.observe)
	b.result.Seconds = time.Since(start).Seconds()
	return err
}

func benchLatency(ctx context.Context, n *nativeconn.Conn, b *benchRun) error {
	s, err := n.Subscribe(ctx, b.stream, client.SubscribeOptions{})
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }()
	var start time.Time
	for i := range b.flags.warmup + b.flags.records {
		if i == b.flags.warmup {
			start = time.Now()
		}
		recordCtx, cancel := context.WithTimeout(ctx, n.App.Timeout)
		_, err := b.publisher.Publish(recordCtx, client.Record{Value: b.payload(i)})
		for err == nil {
			var e client.Event
			if e, err = s.Next(recordCtx); err != nil {
				break
			}
			if number, sent, ok := b.parse(e.Value); ok && number == i {
				if i >= b.flags.warmup {
					b.observe(time.Since(b.start) - sent)
				}
				break
			}
		}
		cancel()
		if err != nil {
			return err
		}
	}
	b.result.Seconds = time.Since(start).Seconds()
	return nil
}

func benchFanout(ctx context.Context, n *nativeconn.Conn, b *benchRun) error {
	if err := b.publish(ctx, 0, b.flags.warmup, func(time.Duration) {}); err != nil {
		return err
	}
	subs := make([]*client.Subscription, 0, b.flags.fanout)
	defer func() {
		for _, s := range subs {
			_ = s.Close()
		}
	}()
	for range b.flags.fanout {
		s, err := n.Subscribe(ctx, b.stream, client.SubscribeOptions{ReuseBuffers: true})
		if err != nil {
			return err
		}
		subs = append(subs, s)
	}
	start := time.Now()
	var last atomic.Int64 // time of the latest delivery, relative to start
	var wg sync.WaitGroup
	failed := make(chan error, len(subs))
	for _, s := range subs {
		wg.Go(func() { failed <- b.collect(ctx, s, n.App.Timeout, func() { last.Store(int64(time.Since(start))) }) })
	}
	err := b.publish(ctx, b.flags.warmup, b.flags.records, func(time.Duration) {})
	wg.Wait()
	for range subs {
		err = errors.Join(err, <-failed)
	}
	b.result.Seconds = time.Duration(last.Load()).Seconds()
	return err
}

// collect records the delivery latencies of one subscription. It returns when all records have arrived, or when none
// has arrived for timeout, in which case the rest count as lost.
func (b *benchRun) collect(ctx context.Context, s *client.Subscription, timeout time.Duration, delivered func()) error {
	times := make([]time.Duration, 0, b.flags.records)
	defer func() {
		b.mu.Lock()
		b.latencies = append(b.latencies, times...)
		b.mu.Unlock()
	}()
	for len(times) < b.flags.records {
		wait, cancel := context.WithTimeout(ctx, timeout)
		events, err := s.NextBatch(wait)
		cancel()
		var gap *client.GapError
		switch {
		case errors.As(err, &gap):
			continue
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		now := time.Since(b.start)
		for _, e := range events {
			if number, sent, ok := b.parse(e.Value); ok && number >= b.flags.warmup {
				times = append(times, now-sent)
			}
		}
		delivered()
	}
	return nil
}

// finish computes throughput and latency percentiles from the samples.
func (b *benchRun) finish() *BenchResult {
	slices.Sort(b.latencies)
	r := &b.result
	r.Records, r.Measured, r.Lost = b.flags.records, len(b.latencies), b.flags.records*b.flags.fanout-len(b.latencies)
	if r.Seconds > 0 {
		r.PerSecond = float64(r.Measured) / r.Seconds
		r.MiBPerSec = r.PerSecond * float64(b.flags.size) / (1 << 20)
	}
	quantileMs := func(q float64) float64 {
		if len(b.latencies) == 0 {
			return 0
		}
		return float64(b.latencies[min(int(q*float64(len(b.latencies))),
			len(b.latencies)-1)]) / float64(time.Millisecond)
	}
	r.P50Ms, r.P99Ms, r.MaxMs = quantileMs(0.5), quantileMs(0.99), quantileMs(1)
	return r
}

func (a *app) printBench(r *BenchResult) error {
	var lost error
	if r.Lost > 0 {
		lost = fmt.Errorf("%d of %d deliveries were lost", r.Lost, r.Lost+r.Measured)
	}
	if a.WantsJSON() {
		return errors.Join(a.PrintResult(r, nil, nil), lost)
	}
	all := units.CountNoun(r.Records, "record")
	if r.Fanout > 1 {
		all = fmt.Sprintf("%d deliveries of %s", r.Records*r.Fanout, all)
	}
	interval := map[string]string{
		"latency": "publish to delivery", "fanout": "publish to delivery",
		"ingest": "publish to acknowledgement",
	}[r.Bench]
	err := a.PrintFields([][]string{
		{"rate", fmt.Sprintf("%.0f per second (%.1f MiB/s)", r.PerSecond, r.MiBPerSec)},
		{"p50", fmt.Sprintf("%.3f ms (%s)", r.P50Ms, interval)},
		{"p99", fmt.Sprintf("%.3f ms", r.P99Ms)},
		{"max", fmt.Sprintf("%.3f ms", r.MaxMs)},
		{"measured", fmt.Sprintf("%d of %s of %d bytes, concurrency %d, fan-out %d",
			r.Measured, all, r.Bytes, r.Concurrency, r.Fanout)},
	})
	return errors.Join(err, lost)
}
