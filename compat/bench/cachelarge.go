package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

func (b *bench) largeCacheKeys() int { return pick(b, 20_000, 1_000_000) }

// largeCache measures the memory, compaction and recovery of one large shard.
func (b *bench) largeCache(ctx context.Context) {
	type measureFunc func(context.Context, *deployment, report.Figures) error
	run := func(name string, nodes int, limits map[string]float64, measure measureFunc) {
		s := b.newScenario("cache", name, fmt.Sprintf("%d keys of 12 B in one shard, in scattered order. "+
			"Values have 256 B, except for the index size. Recovery is the time from SIGKILL until a get succeeds.",
			b.largeCacheKeys()),
			slices.Sorted(maps.Keys(limits))...)
		if s == nil {
			return
		}
		setUp := b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
			ctx, cancel := context.WithTimeout(ctx, loadTimeout)
			defer cancel()
			d, err := b.deploy(ctx, v, nodes)
			if err != nil {
				return nil, err
			}
			f := report.Figures{}
			return f, measure(ctx, d, f)
		})
		b.compare(ctx, s, comparison{variants: []variant{cacheVariant}, setUp: setUp, maxTrials: 2})
		for _, c := range s.Columns {
			if s.Has(cacheVariant.name, c) {
				s.AtMost(c, s.Median(cacheVariant.name, c), limits[c])
			} else {
				s.Notes = append(s.Notes, "Not measured: "+c+".")
			}
		}
	}
	run("large/index", 1, map[string]float64{"index B/key": 100}, b.measureIndex)
	run("large/restart", 1, map[string]float64{"restart s": 3, compactionColumn: 2}, b.restartCache)
	run("large/failover", clusterNodes, map[string]float64{"failover s": 2}, b.failOverCache)
}

const compactionColumn = "put p99 ratio during compaction"

// scatter returns an operation that ignores its key, and instead visits all keys in an order without locality.
func scatter(keys int, op operation) operation {
	const stride = 618_033 // coprime with the number of keys
	var calls atomic.Int64
	return func(ctx context.Context, _ string) error {
		return op(ctx, cacheKey(int(calls.Add(stride)%int64(keys))))
	}
}

func fillCache(ctx context.Context, keys int, put operation) error {
	return forEachKey(ctx, 800, keys, scatter(keys, put))
}

// afterRestart kills Felix, restarts it with the given compaction interval, and calls f once it serves the cache.
func (b *bench) afterRestart(ctx context.Context, d *deployment, intervalSeconds string, f func() error) error {
	if err := d.felix.Kill(); err != nil {
		return err
	}
	cfg := d.variant.Config
	cfg.DataDir = d.felix.DataDir
	cfg.Env = append(slices.Clone(cfg.Env), "FELIX_DURABLE_RETENTION_INTERVAL_SECONDS="+intervalSeconds)
	srv, err := b.startNative(ctx, cfg)
	if err != nil {
		return err
	}
	d.felix = *srv
	if err := d.connectFelix(ctx); err != nil {
		return err
	}
	if err := d.awaitKey(ctx, 0); err != nil {
		return err
	}
	return f()
}

// measureIndex stores empty values, and restarts the server to empty its write buffers.
func (b *bench) measureIndex(ctx context.Context, d *deployment, f report.Figures) error {
	empty, err := liveHeap(ctx, &d.felix)
	if err = errors.Join(err, fillCache(ctx, b.largeCacheKeys(), d.putEmpty)); err != nil {
		return err
	}
	return b.afterRestart(ctx, d, "3600", func() error {
		full, err := liveHeap(ctx, &d.felix)
		f["index B/key"] = (full - empty) / float64(b.largeCacheKeys())
		return err
	})
}

func (b *bench) restartCache(ctx context.Context, d *deployment, f report.Figures) error {
	if err := fillCache(ctx, b.largeCacheKeys(), d.put); err != nil {
		return err
	}
	start := time.Now()
	return b.afterRestart(ctx, d, "6", func() error {
		f["restart s"] = time.Since(start).Seconds()
		return b.measureCompaction(ctx, d, f)
	})
}

// measureCompaction overwrites keys, and compares the intervals in which compaction made progress with the others.
// A full run continues until it has 3 s of each kind and compaction has reclaimed space.
func (b *bench) measureCompaction(ctx context.Context, d *deployment, f report.Figures) error {
	const progress, interval = "felix_log_compaction_read_bytes_total", 250 * time.Millisecond
	var idle, compacting hist.Hist
	var idleTime, compactingTime time.Duration
	put := scatter(b.largeCacheKeys(), d.put)
	for done := false; !done; {
		before, beforeErr := metric(ctx, &d.felix, progress)
		h, putErr := closedLoop(ctx, 50, b.largeCacheKeys(), put, during(interval))
		after, afterErr := metric(ctx, &d.felix, progress)
		reclaimed, err := metric(ctx, &d.felix, "felix_log_compaction_reclaimed_bytes_total")
		if err := errors.Join(beforeErr, putErr, afterErr, err); err != nil {
			return err
		}
		if after > before {
			compacting.Merge(h)
			compactingTime += interval
		} else {
			idle.Merge(h)
			idleTime += interval
		}
		done = b.quick || reclaimed > 0 && min(idleTime, compactingTime) >= 3*time.Second
	}
	if idle.Count() > 0 && compacting.Count() > 0 {
		f[compactionColumn] = float64(compacting.Quantile(0.99)) / float64(idle.Quantile(0.99))
	}
	return nil
}

func (b *bench) failOverCache(ctx context.Context, d *deployment, f report.Figures) error {
	keys := b.largeCacheKeys()
	if err := fillCache(ctx, keys, d.put); err != nil {
		return err
	}
	leader, err := d.cacheLeader(ctx)
	if err != nil {
		return err
	}
	start := time.Now()
	err = errors.Join(leader.Kill(), d.awaitKey(ctx, keys-1))
	f["failover s"] = time.Since(start).Seconds()
	return err
}

// cacheLeader returns the node that serves reads of the first key.
func (d *deployment) cacheLeader(ctx context.Context) (*harness.Node, error) {
	for _, n := range d.cluster.Nodes {
		before, beforeErr := nodeMetric(ctx, n, cacheHits)
		getErr := d.awaitKey(ctx, 0)
		after, err := nodeMetric(ctx, n, cacheHits)
		if err := errors.Join(beforeErr, getErr, err); err != nil || after > before {
			return n, err
		}
	}
	return nil, errors.New("no node leads the cache")
}

func (d *deployment) awaitKey(ctx context.Context, i int) error {
	for {
		if err := d.get(ctx, cacheKey(i)); err == nil || harness.Sleep(ctx, 10*time.Millisecond) != nil {
			return err
		}
	}
}

// liveHeap returns the size of Felix's heap after a garbage collection.
func liveHeap(ctx context.Context, srv *server.Server) (float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+srv.Metrics+"/debug/pprof/heap?gc=1", nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("collect garbage: %s", resp.Status)
	}
	return metric(ctx, srv, "go_memstats_heap_alloc_bytes")
}
