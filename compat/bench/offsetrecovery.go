package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

const (
	offsetTopic = "bench"
	// offsetPartitions is the number of partitions for which each group commits an offset.
	offsetPartitions = 100
	// offsetWriters is the number of connections that commit offsets in parallel.
	offsetWriters = 16
	// offsetSample is the number of groups queried after a restart, enough to cover every coordinator partition.
	offsetSample = 200
)

// offsetRecovery measures the start-up time of a server with a million committed offsets.
func (b *bench) offsetRecovery(ctx context.Context) {
	groups := pick(b, 100, 10_000)
	s := b.newScenario("offset-recovery", "offsets",
		fmt.Sprintf("Restart with %d committed offsets (%d groups, %d partitions each) and a warm page cache. "+
			"Time from launch to OffsetFetch responses for the first group and for a sample of %d.",
			groups*offsetPartitions, groups, offsetPartitions, min(offsetSample, groups)),
		"first s", "sample s", "CPU s", "first after kill s", "sample after kill s", "CPU after kill s", "RSS MiB",
		"stored MiB")
	if s == nil {
		return
	}
	b.compare(ctx, s, comparison{
		variants: []variant{kafkaVariant, felixVariant},
		setUp:    func(ctx context.Context, v variant) (trial, error) { return b.offsetTrials(ctx, v.Config, groups) },
	})
	if s.Has("felix", "first s") {
		s.AtMost("first s", s.Median("felix", "first s"), 1)
		s.AtMost("first s after kill -9", s.Median("felix", "first after kill s"), 1)
	}
	s.Compare("felix", "kafka", report.Lower("time", "first s", 1))
}

// offsetGroup returns the ID of the ith consumer group.
func offsetGroup(i int) string { return fmt.Sprintf("group-%05d", i) }

// offsetOf returns the offset that group i commits for a partition.
func offsetOf(i, partition int) int64 { return int64(1000*i + partition) }

// fillOffsets commits the offsets of all groups.
func fillOffsets(ctx context.Context, srv *server.Server, groups int) error {
	if err := createTopics(ctx, srv, []string{offsetTopic}, offsetPartitions, nil); err != nil {
		return err
	}
	errs := make([]error, offsetWriters)
	var wg sync.WaitGroup
	for w := range offsetWriters {
		wg.Go(func() { errs[w] = commitGroups(ctx, srv.Addr, w, groups) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// commitGroups commits the offsets of groups w, w+offsetWriters, and so on.
func commitGroups(ctx context.Context, addr string, w, groups int) error {
	c, err := rawkafka.Dial(addr, 10*time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	if err := c.AwaitCoordinator(ctx, offsetGroup(w)); err != nil {
		return err
	}
	offsets := make([]int64, offsetPartitions)
	for i := w; i < groups; i += offsetWriters {
		for p := range offsets {
			offsets[p] = offsetOf(i, p)
		}
		if err := commitWithRetry(ctx, c, i, offsets); err != nil {
			return fmt.Errorf("group %d: %w", i, err)
		}
	}
	return nil
}

// commitWithRetry commits the offsets of group i, retrying while its coordinator is loading.
func commitWithRetry(ctx context.Context, c *rawkafka.Conn, i int, offsets []int64) error {
	for {
		err := c.Commit(offsetGroup(i), offsetTopic, offsets)
		if !errors.Is(err, rawkafka.ErrCoordinatorNotReady) {
			return err
		}
		if err := harness.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// offsetTrials fills a server with offsets. Each trial starts it after a clean stop and again after a kill, and
// measures the time until the offsets can be fetched.
func (b *bench) offsetTrials(ctx context.Context, cfg server.Config, groups int) (trial, error) {
	srv, err := b.start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	cfg.DataDir = srv.DataDir
	return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
		f := report.Figures{}
		for _, suffix := range []string{"", " after kill"} {
			if err := srv.Kill(); err != nil {
				return nil, err
			}
			files, total, err := disk.List(cfg.DataDir, 1)
			if _, _, readErr := disk.Read(files); err != nil || readErr != nil { // warm the page cache
				return nil, errors.Join(err, readErr)
			}
			if suffix == "" {
				f["stored MiB"] = float64(total) / (1 << 20)
			}
			if srv, err = b.in.Launch(ctx, cfg); err != nil {
				return nil, err
			}
			b.cleanup(srv.Kill)
			if err := timeOffsetFetches(ctx, srv, groups, suffix, f); err != nil {
				return nil, fmt.Errorf("%w%s", err, lastLogError(srv.LogPath))
			}
		}
		m, err := harness.ReadMemory(srv.PID())
		f["RSS MiB"] = float64(m.RSS) / (1 << 20)
		return f, errors.Join(err, srv.Stop())
	}, errors.Join(fillOffsets(ctx, srv, groups), srv.Stop())
}

// timeOffsetFetches stores in f how long a just-launched server takes to return the correct offsets for one group and
// for a sample of groups. suffix is inserted in the column names.
func timeOffsetFetches(ctx context.Context, srv *server.Server, groups int, suffix string, f report.Figures) error {
	began := srv.StartedAt
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	var conn *rawkafka.Conn
	last := errors.New("no request sent")
	sample := min(offsetSample, groups)
	for next := 0; next < sample; {
		select {
		case <-ctx.Done():
			return fmt.Errorf("group %d of %d: %w (last error: %w)", next, sample, ctx.Err(), last)
		case <-tick.C:
		}
		if conn == nil {
			var err error
			if conn, err = rawkafka.Dial(srv.Addr, time.Second); err != nil {
				last, conn = err, nil
				continue
			}
		}
		for ; next < sample; next++ {
			i := next * (groups / sample)
			at, err := conn.CommittedOffset(offsetGroup(i), offsetTopic, offsetPartitions-1)
			if err != nil {
				last = err
				break
			}
			if want := offsetOf(i, offsetPartitions-1); at != want {
				return fmt.Errorf("group %d: committed offset %d, want %d", i, at, want)
			}
			if next == 0 {
				f["first"+suffix+" s"] = time.Since(began).Seconds()
			}
		}
		if next < sample && !errors.Is(last, rawkafka.ErrCoordinatorNotReady) { // reconnect, since the connection may be broken
			_ = conn.Close()
			conn = nil
		}
	}
	f["sample"+suffix+" s"] = time.Since(began).Seconds()
	_ = conn.Close()
	used, err := harness.CPUTime(srv.PID())
	f["CPU"+suffix+" s"] = used.Seconds()
	return errors.Join(err, srv.WaitReady(ctx))
}
