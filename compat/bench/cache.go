package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

var (
	// cacheVariant syncs once per second, like Redis with appendfsync everysec.
	cacheVariant = variant{
		name: "felix", kind: server.Felix, args: nativeListenArgs, env: []string{"FELIX_DURABLE_FSYNC_INTERVAL_MS=1000"},
	}
	redisVariant     = variant{name: "redis", kind: server.Redis}
	redisTLSVariant  = variant{name: "redis-tls", kind: server.RedisTLS}
	pipelinedVariant = variant{name: "redis-tls pipelined", kind: server.RedisTLS, pipeline: true}
	jetStreamVariant = variant{name: "jetstream", kind: server.NATSTLS}
)

func (b *bench) keyValueCache(ctx context.Context) error {
	all := b.trials
	defer func() { b.trials = all }()
	b.trials = min(all, 2) // a round takes almost three minutes
	return errors.Join(
		b.cacheCalls(ctx, 1, 1, relayVariant, redisVariant, redisTLSVariant),
		b.cacheCalls(ctx, 1, 50, redisVariant, redisTLSVariant, pipelinedVariant),
		b.cacheCalls(ctx, 1, 800, redisVariant, redisTLSVariant, pipelinedVariant),
		b.cacheCalls(ctx, clusterNodes, 50, jetStreamVariant),
		b.cacheCalls(ctx, clusterNodes, 800, jetStreamVariant),
		b.cacheWatchers(ctx), b.largeCache(ctx),
	)
}

func (b *bench) cacheCalls(ctx context.Context, nodes, callers int, baselines ...variant) error {
	const keys = 1000
	s := b.newScenario("cache", fmt.Sprintf("replicas-%d/callers-%d", nodes, callers),
		"Closed loop over 1,000 keys with 256 B values.",
		"get/s", "put/s", "get p50 ms", "put p50 ms", "server µs/get", "server µs/put")
	if s == nil {
		return nil
	}
	window := pick(b, 200*time.Millisecond, 3*time.Second)
	err := b.compareDeployments(ctx, s, append(baselines, cacheVariant), nodes,
		func(ctx context.Context, d *deployment, f report.Figures) error {
			if err := forEachKey(ctx, callers, keys, d.put); err != nil {
				return err
			}
			return errors.Join(d.measure(ctx, f, "put", d.put, callers, keys, window),
				d.measure(ctx, f, "get", d.get, callers, keys, window))
		})
	for _, op := range []string{"get", "put"} {
		checkRatio(s, s.AtMost, op+" p50 ms", relayVariant, 1.2)
		checkRatio(s, s.AtLeast, op+"/s", jetStreamVariant, 2)
		if callers > 1 {
			checkRatio(s, s.AtLeast, op+"/s", redisTLSVariant, 1)
		} else if r, ok := ratio(s, op+" p50 ms", cacheVariant, redisTLSVariant); ok {
			s.Notes = append(s.Notes, fmt.Sprintf("The p50 of %s is %.2f times that of Redis with TLS.", op, r))
		}
	}
	return err
}

func (b *bench) cacheWatchers(ctx context.Context) error {
	const connections, perConnection = 100, 10
	s := b.newScenario("cache", "watchers",
		"1,000 watchers of one key on 100 connections. Time from a put until the last watcher has it, one put at a time.",
		"change p50 ms", "change p99 ms", "server µs/change")
	if s == nil {
		return nil
	}
	err := b.compareDeployments(ctx, s, []variant{relayVariant, cacheVariant}, 1,
		func(ctx context.Context, d *deployment, f report.Figures) error {
			seen := make(chan struct{}, connections*perConnection)
			for range connections {
				if err := d.watch(ctx, perConnection, func() { seen <- struct{}{} }); err != nil {
					return err
				}
			}
			change := func(ctx context.Context, key string) error {
				err := d.put(ctx, key)
				for i := 0; i < cap(seen) && err == nil; i++ {
					select {
					case <-seen:
					case <-ctx.Done():
						err = ctx.Err()
					}
				}
				return err
			}
			return errors.Join(change(ctx, cacheKey(0)), // warm-up
				d.measure(ctx, f, "change", change, 1, 1, pick(b, time.Second, 3*time.Second)))
		})
	checkRatio(s, s.AtMost, "change p99 ms", relayVariant, 1.5)
	return err
}

// checkRatio passes Felix's ratio to a baseline to check, if both were measured.
func checkRatio[T any](
	s *report.Scenario, check func(string, float64, float64) T, column string, baseline variant, limit float64,
) {
	if r, ok := ratio(s, column, cacheVariant, baseline); ok {
		check(column+" relative to "+baseline.name, r, limit)
	}
}

// measure runs op for the given time, and adds its rate, cost and latency to f.
func (d *deployment) measure(
	ctx context.Context, f report.Figures, name string, op operation, callers, keys int, window time.Duration,
) error {
	return d.meter(f, name, func() (int64, error) {
		h, err := closedLoop(ctx, callers, keys, op, during(window))
		f[name+" p50 ms"], f[name+" p99 ms"] = 1e3*h.Quantile(0.5).Seconds(), 1e3*h.Quantile(0.99).Seconds()
		return h.Count(), err
	})
}

// cacheKey returns a key of 12 bytes.
func cacheKey(i int) string { return "key-" + strconv.Itoa(10_000_000+i) }

// during returns a closedLoop condition that holds for d.
func during(d time.Duration) func(int) bool {
	start := time.Now()
	return func(int) bool { return time.Since(start) < d }
}

func forEachKey(ctx context.Context, callers, keys int, op operation) error {
	return errorOf(closedLoop(ctx, callers, keys, op, func(i int) bool { return i < keys }))
}

// closedLoop calls op concurrently on successive keys while more accepts the call's number. It returns the latencies.
func closedLoop(ctx context.Context, callers, keys int, op operation, more func(int) bool) (*hist.Hist, error) {
	var (
		next atomic.Int64
		wg   sync.WaitGroup
		mu   sync.Mutex
		h    hist.Hist
	)
	errs := make([]error, callers)
	for c := range callers {
		wg.Go(func() {
			for i := int(next.Add(1) - 1); errs[c] == nil && more(i); i = int(next.Add(1) - 1) {
				start := time.Now()
				errs[c] = op(ctx, cacheKey(i%keys))
				elapsed := time.Since(start)
				mu.Lock()
				h.Add(elapsed)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return &h, cmp.Or(errs...)
}
