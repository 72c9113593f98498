package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/harness"
)

// runCold runs the Cold load. It measures a producer to SideTopic alone, and again while a raw client reads Topic from
// disk. The result's throughput and CPU time cover the second phase, without the evictions between passes.
func runCold(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	res, side := &Result{}, *spec
	side.Topic, side.Consumers, side.Producers, side.Partitions, side.BatchBytes = spec.SideTopic, 0, 1, 1, 0
	f, err := newOpenLoop(ctx, &side)
	defer f.close()
	if err != nil {
		return nil, err
	}
	if res.FileReadRate, err = readUncached(spec.Files, seconds(spec.Seconds)); err != nil {
		return nil, err
	}
	pace(ctx, false, spec.Rate, seconds(spec.WarmSeconds), f.send(ctx))
	f.measureFrom.Store(int64(time.Since(epoch)))
	pace(ctx, false, spec.Rate, seconds(spec.Seconds), f.send(ctx))
	if err := f.drain(ctx); err != nil {
		return nil, fmt.Errorf("producer alone: %w", err)
	}
	res.Base = new(QuantilesOf(&f.ack))
	f.ack = hist.Hist{} // nothing is in flight
	for ; res.Seconds < spec.Seconds; out = io.Discard {
		if err := coldPass(ctx, spec, f, res, out); err != nil {
			return nil, err
		}
	}
	res.Ack, res.Bytes = new(QuantilesOf(&f.ack)), res.Records*int64(spec.RecordBytes)
	return res, nil
}

// readUncached returns the rate of a sequential read in bytes per second. It reads no further files after limit.
func readUncached(files []disk.File, limit time.Duration) (float64, error) {
	_, err := disk.Evict(files)
	var bytes int64
	var elapsed time.Duration
	for i := 0; i < len(files) && err == nil && elapsed < limit; i++ {
		n, took, readErr := disk.Read(files[i : i+1])
		bytes, elapsed, err = bytes+n, elapsed+took, readErr
	}
	if err == nil && bytes == 0 {
		err = errors.New("there are no files to read")
	}
	return float64(bytes) / elapsed.Seconds(), err
}

// coldPass evicts the topic and reads it beside the producer, until it ends or res has lasted for spec.Seconds.
func coldPass(ctx context.Context, spec *Spec, producer *openLoop, res *Result, out io.Writer) error {
	reader, dialErr := dialRaw(spec, 1)
	defer reader.close()
	resident, evictErr := disk.Evict(spec.Files)
	m, err := startMeter(out, spec)
	if err := errors.Join(dialErr, evictErr, err); err != nil {
		return err
	}
	producing, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { pace(producing, false, spec.Rate, time.Hour, producer.send(ctx)) })
	records, err := reader[0].fetch(ctx, false, limit{until: deadline(spec.Seconds - res.Seconds)})
	err = errors.Join(err, m.end(res))
	res.Records, res.Resident = res.Records+records, max(res.Resident, resident)
	stop()
	wg.Wait()
	return errors.Join(err, producer.drain(ctx))
}

// sampleRSS reads a process's resident memory once a second until the returned function is called, which returns the
// samples.
func sampleRSS(pid int) (stop func() []int64) {
	var samples []int64
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-done:
				return
			case <-tick.C:
				if m, err := harness.ReadMemory(pid); err == nil {
					samples = append(samples, m.RSS)
				}
			}
		}
	})
	return func() []int64 {
		close(done)
		wg.Wait()
		return samples
	}
}
