package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// crashPartitions is the number of partitions in the crash recovery scenario.
const crashPartitions = 10

// startupTime measures start-up on an empty directory and after a crash, and the speed of `felix log verify`.
func (b *bench) startupTime(ctx context.Context) {
	variants := []variant{kafkaVariant, felixVariant}
	if s := b.newScenario("startup", "empty",
		"Time from launch to the first Metadata response, with no data. Kafka's directory is preformatted.",
		"ms"); s != nil {
		b.compare(ctx, s, comparison{variants: variants, setUp: b.coldTrials(b.emptyStart)})
		if s.Has("felix", "ms") {
			s.AtMost("ms", s.Median("felix", "ms"), 25)
		}
		s.Compare("felix", "kafka", report.Lower("time", "ms", 0.02))
	}
	text := fmt.Sprintf("Time from launch to the first fetch, and to a fetch of every partition, after kill -9 "+
		"at 20 MB/s with %.2g GiB in 10 partitions (256 MiB segments, warm page cache).", pick(b, 0.5, 10))
	if s := b.newScenario("startup", "crash", text, "first fetch s", "all partitions s", "metadata s", "GiB"); s != nil {
		for _, v := range variants { // one at a time, so that the data fits into the page cache
			b.compare(ctx, s, comparison{variants: []variant{v}, setUp: b.crashTrials})
		}
		if s.Has("felix", "first fetch s") {
			s.AtMost("first fetch s", s.Median("felix", "first fetch s"), 0.5)
		}
		s.Compare("felix", "kafka", report.Lower("time", "first fetch s", 0.1))
	}
	if s := b.newScenario("startup", "verify", "`felix log verify` on the crash scenario's data, "+
		"compared with a sequential read. Both use the page cache.", "GB/s", "file read GB/s", "GB"); s != nil {
		b.compare(ctx, s, comparison{variants: []variant{felixVariant}, setUp: b.verifyTrials})
		s.AtLeast("rate relative to a direct read", s.Median("felix", "GB/s")/s.Median("felix", "file read GB/s"), 0.9)
	}
}

// emptyStart measures start-up time on an empty data directory.
func (b *bench) emptyStart(ctx context.Context, v variant) (report.Figures, error) {
	srv, err := b.start(ctx, v.Config)
	if err != nil {
		return nil, err
	}
	return report.Figures{"ms": float64(srv.StartupTime) / 1e6}, nil
}

// largeDataset returns a dataset whose server has stopped cleanly.
func (b *bench) largeDataset(ctx context.Context, v variant) (*dataset, error) {
	srv, err := b.start(ctx, v.Config)
	if err != nil {
		return nil, err
	}
	d, err := b.fill(ctx, srv, crashPartitions, pick[int64](b, 1<<29, 10<<30))
	return d, errors.Join(err, srv.Stop())
}

// crashTrials is a setUpFunc whose trials kill a server under load, restart it, and time the first fetches.
func (b *bench) crashTrials(ctx context.Context, v variant) (trial, error) {
	d, err := b.largeDataset(ctx, v)
	if err != nil {
		return nil, err
	}
	v.DataDir = d.srv.DataDir
	srv, err := b.start(ctx, v.Config)
	return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
		if err := b.killUnderLoad(ctx, srv, d.spec.Topic); err != nil {
			return nil, err
		}
		total, _, err := disk.Read(d.files) // warm the page cache
		if err != nil {
			return nil, err
		}
		if srv, err = b.in.Launch(ctx, v.Config); err != nil {
			return nil, err
		}
		b.cleanup(srv.Kill)
		f, err := b.timeFirstFetches(ctx, srv, d.spec.Topic)
		if err != nil {
			return nil, fmt.Errorf("%w%s", err, lastLogError(srv.LogPath))
		}
		f["GiB"] = float64(total) / (1 << 30)
		return f, nil
	}, err
}

// killUnderLoad kills the server one second after producers began to write.
func (b *bench) killUnderLoad(ctx context.Context, srv *server.Server, topic string) error {
	loadCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	began := make(chan struct{})
	var wg sync.WaitGroup
	var loadErr error
	ended := make(chan struct{})
	wg.Go(func() {
		defer close(ended)
		_, loadErr = b.loadWithCallback(loadCtx, srv, load.Spec{
			Kind: load.Sustain, Topic: topic, Partitions: crashPartitions, RecordBytes: 1024, Acks: 1, LingerMS: 5,
			Rate:   20e6 / 1024,
			Spread: "each", Producers: 1, WarmSeconds: 0.1, Seconds: 3600,
		}, func() { close(began) })
	})
	select {
	case <-began:
	case <-ended:
		return fmt.Errorf("load before the kill: %w", loadErr)
	}
	err := harness.Sleep(ctx, time.Second)
	err = errors.Join(err, srv.Kill())
	cancel()
	wg.Wait()
	return err
}

// timeFirstFetches measures how long a just-launched server takes to serve a fetch of the first and of every
// partition.
func (b *bench) timeFirstFetches(ctx context.Context, srv *server.Server, topic string) (report.Figures, error) {
	began := srv.StartedAt
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	f := report.Figures{}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	var conn *rawkafka.Conn
	last := errors.New("no request sent")
	for next := int32(0); next < crashPartitions; {
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("partition %d: %w (last error: %w)", next, ctx.Err(), last)
		case <-tick.C:
		}
		if conn == nil {
			var err error
			if conn, err = rawkafka.Dial(srv.Addr, time.Second); err != nil {
				last, conn = err, nil
				continue
			}
		}
		for ; next < crashPartitions; next++ {
			p, err := conn.Fetch(rawkafka.Partition{Topic: topic, Index: next}, 0, time.Minute)
			if err != nil || len(p.RecordBatches) == 0 {
				last = orNoResult(err)
				break
			}
			if next == 0 {
				f["first fetch s"] = time.Since(began).Seconds()
			}
		}
		if next < crashPartitions { // reconnect, since the connection may be broken
			_ = conn.Close()
			conn = nil
		}
	}
	f["all partitions s"] = time.Since(began).Seconds()
	_ = conn.Close()
	if err := srv.WaitReady(ctx); err != nil {
		return nil, err
	}
	f["metadata s"] = srv.StartupTime.Seconds()
	return f, nil
}

// verifyTrials is a setUpFunc whose trials compare `felix log verify` with reading the same cached files directly.
func (b *bench) verifyTrials(ctx context.Context, v variant) (trial, error) {
	d, err := b.largeDataset(ctx, v)
	return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
		n, took, err := disk.Read(d.files)
		if err != nil {
			return nil, err
		}
		gb, start := float64(n)/1e9, time.Now()
		verify := exec.CommandContext(ctx, cmp.Or(v.Binary, b.in.FelixBinary), "log", "verify", "--data-dir", d.srv.DataDir)
		if out, err := verify.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("felix log verify: %w: %s", err, out[max(0, len(out)-600):])
		}
		return report.Figures{"GB/s": gb / time.Since(start).Seconds(), "file read GB/s": gb / took.Seconds(), "GB": gb}, nil
	}, err
}
