package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

func (b *bench) largeCacheKeys() int { return pick(b, 20_000, 1_000_000) }

// largeCache measures the memory, compaction and recovery of one large shard.
func (b *bench) largeCache(ctx context.Context) error {
	run := func(name string, nodes int, limits map[string]float64, trial deploymentTrial) error {
		s := b.newScenario("cache", name, fmt.Sprintf("%d keys of 12 B with 256 B values in one shard. "+
			"Recovery is the time from SIGKILL until a get succeeds.", b.largeCacheKeys()),
			slices.Sorted(maps.Keys(limits))...)
		if s == nil {
			return nil
		}
		err := b.compareDeployments(ctx, s, []variant{cacheVariant}, nodes, trial)
		for _, c := range s.Columns {
			if s.Has(cacheVariant.name, c) {
				s.AtMost(c, s.Median(cacheVariant.name, c), limits[c])
			} else {
				s.Notes = append(s.Notes, "Not measured: "+c+".")
			}
		}
		return err
	}
	return errors.Join(
		run("large/restart", 1, map[string]float64{"heap B/key": 100, "restart s": 3, compactionColumn: 2}, b.restartCache),
		run("large/failover", clusterNodes, map[string]float64{"failover s": 2}, b.failOverCache),
	)
}

const compactionColumn = "put p99 ratio during compaction"

func (b *bench) restartCache(ctx context.Context, d *deployment, f report.Figures) error {
	keys := b.largeCacheKeys()
	empty, emptyErr := liveHeap(ctx, &d.felix)
	fillErr := forEachKey(ctx, 800, keys, d.put)
	full, fullErr := liveHeap(ctx, &d.felix)
	f["heap B/key"] = (full - empty) / float64(keys)
	start := time.Now()
	if err := errors.Join(emptyErr, fillErr, fullErr, d.felix.Kill()); err != nil {
		return err
	}
	cfg := server.Config{Kind: server.Felix, DataDir: d.felix.DataDir, Args: cacheVariant.args, Env: cacheVariant.env}
	return b.withServer(ctx, cfg, func(srv *server.Server) error {
		d.felix = *srv
		if err := d.connectFelix(ctx); err != nil {
			return err
		}
		err := d.awaitKey(ctx, keys-1)
		f["restart s"] = time.Since(start).Seconds()
		return errors.Join(err, b.measureCompaction(ctx, d, f))
	})
}

// measureCompaction overwrites keys, and compares the intervals in which compaction made progress with the others.
func (b *bench) measureCompaction(ctx context.Context, d *deployment, f report.Figures) error {
	const progress = "felix_log_compaction_read_bytes_total"
	var idle, compacting hist.Hist
	for range pick(b, 2, 32) {
		before, beforeErr := metric(ctx, &d.felix, progress)
		h, putErr := closedLoop(ctx, 50, b.largeCacheKeys(), d.put, during(250*time.Millisecond))
		after, afterErr := metric(ctx, &d.felix, progress)
		if err := errors.Join(beforeErr, putErr, afterErr); err != nil {
			return err
		}
		if after > before {
			compacting.Merge(h)
		} else {
			idle.Merge(h)
		}
	}
	if idle.Count() > 0 && compacting.Count() > 0 {
		f[compactionColumn] = float64(compacting.Quantile(0.99)) / float64(idle.Quantile(0.99))
	}
	return nil
}

func (b *bench) failOverCache(ctx context.Context, d *deployment, f report.Figures) error {
	keys := b.largeCacheKeys()
	if err := forEachKey(ctx, 800, keys, d.put); err != nil {
		return err
	}
	if err := d.awaitKey(ctx, 0); err != nil {
		return err
	}
	for _, n := range d.cluster.Nodes {
		hits, err := metric(ctx, &server.Server{Metrics: n.ListenerAddr("metrics")}, "felix_cache_hits_total")
		if err != nil {
			return err
		}
		if hits > 0 { // only the leader serves reads
			start := time.Now()
			err := errors.Join(n.Kill(), d.awaitKey(ctx, keys-1))
			f["failover s"] = time.Since(start).Seconds()
			return err
		}
	}
	return errors.New("no node leads the cache")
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
