package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

const (
	// offsetPartitions is the number of partitions for which each group commits an offset.
	offsetPartitions = 100
	// offsetWriters is the number of connections that commit offsets in parallel.
	offsetWriters = 16
	// offsetSample is the number of groups queried after a restart, enough to cover every coordinator partition.
	offsetSample = 200
)

// offsetRecovery measures the start-up time of a server with a million committed offsets.
func (b *bench) offsetRecovery(ctx context.Context) error {
	groups := pick(b, 100, 10_000)
	s := b.newScenario("offset-recovery", "offsets",
		fmt.Sprintf("Restart with %d committed offsets (%d groups, %d partitions each) and a warm page cache. "+
			"Time from launch to OffsetFetch responses for the first group and for a sample of %d.",
			groups*offsetPartitions, groups, offsetPartitions, min(offsetSample, groups)),
		"first s", "sample s", "CPU s", "first after kill s", "sample after kill s", "CPU after kill s", "RSS MiB",
		"stored MiB")
	if s == nil {
		return nil
	}
	var errs []error
	for _, k := range []server.Kind{server.Kafka, server.Felix} {
		if !b.has(k) {
			continue
		}
		dir, err := b.fillOffsets(ctx, k, groups)
		if err == nil {
			err = b.offsetTrials(ctx, s, k, dir, groups)
		}
		if err != nil {
			b.logf("offset-recovery offsets on %s: %v", k, err)
			s.Notes = append(s.Notes, fmt.Sprintf("%s could not be measured: %v", k, err))
			errs = append(errs, fmt.Errorf("offsets on %s: %w", k, err))
		}
		errs = append(errs, os.RemoveAll(filepath.Dir(dir)))
		syncDisks()
	}
	kafka, felix := string(server.Kafka), string(server.Felix)
	if s.Has(felix, "first s") {
		s.AtMost("first s", s.Median(felix, "first s"), 1)
		s.AtMost("first s after kill -9", s.Median(felix, "first after kill s"), 1)
		if s.Has(kafka, "first s") {
			s.AtMost("time relative to Kafka", s.Median(felix, "first s")/s.Median(kafka, "first s"), 1)
		}
	}
	return errors.Join(errs...)
}

// offsetGroup returns the ID of the ith consumer group.
func offsetGroup(i int) string { return fmt.Sprintf("group-%05d", i) }

// offsetOf returns the offset that group i commits for a partition.
func offsetOf(i, partition int) int64 { return int64(1000*i + partition) }

// fillOffsets returns a new data directory that holds the committed offsets of all groups.
func (b *bench) fillOffsets(ctx context.Context, k server.Kind, groups int) (dir string, err error) {
	if dir, err = b.dir(k); err != nil {
		return dir, err
	}
	err = b.withServer(ctx, server.Config{Kind: k, DataDir: dir}, func(srv *server.Server) error {
		if err := b.createTopic(ctx, srv, topic, offsetPartitions, nil); err != nil {
			return err
		}
		errs := make([]error, offsetWriters)
		var wg sync.WaitGroup
		for w := range offsetWriters {
			wg.Go(func() { errs[w] = commitGroups(ctx, srv.Addr, w, groups) })
		}
		wg.Wait()
		return errors.Join(errs...)
	})
	return dir, err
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
		err := c.Commit(offsetGroup(i), topic, offsets)
		if !errors.Is(err, rawkafka.ErrCoordinatorNotReady) {
			return err
		}
		if err := harness.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// offsetTrials repeatedly restarts a server on dir, after a clean stop and after a kill. It adds to s the time until
// committed offsets can be fetched.
func (b *bench) offsetTrials(ctx context.Context, s *report.Scenario, k server.Kind, dir string, groups int) error {
	cfg := server.Config{Kind: k, DataDir: dir}
	files, total, err := disk.List(dir, 1)
	if err != nil {
		return err
	}
	srv, err := b.in.Start(ctx, cfg)
	if err != nil {
		return err
	}
	for range b.trials {
		f := report.Figures{"stored MiB": float64(total) / (1 << 20)}
		for _, end := range []struct {
			suffix string
			stop   func() error
		}{{"", srv.Stop}, {" after kill", func() error { return srv.Kill() }}} {
			if err := end.stop(); err != nil {
				return err
			}
			if _, _, err := disk.Read(files); err != nil && !errors.Is(err, os.ErrNotExist) { // warm the page cache
				return err
			}
			if srv, err = b.in.Launch(ctx, cfg); err != nil {
				return err
			}
			if err := timeOffsetFetches(ctx, srv, groups, end.suffix, f); err != nil {
				_ = srv.Kill()
				return fmt.Errorf("%w%s", err, lastLogError(srv.LogPath))
			}
		}
		m, err := harness.ReadMemory(srv.PID())
		if err != nil {
			_ = srv.Kill()
			return err
		}
		f["RSS MiB"] = float64(m.RSS) / (1 << 20)
		s.Add(string(k), f)
		b.logf("%s %-28s %-5s %s", s.Benchmark, s.Name, k, formatFigures(s.Columns, f))
	}
	return srv.Stop()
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
			at, err := conn.CommittedOffset(offsetGroup(i), topic, offsetPartitions-1)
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
