package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

var (
	// cacheVariant syncs once per second, like Redis with appendfsync everysec.
	cacheVariant = variant{
		name: "felix", Config: server.Config{Kind: server.Felix, Env: []string{"FELIX_DURABLE_FSYNC_INTERVAL_MS=1000"}},
	}
	cacheTCPVariant  = variant{name: tcpVariant.name, Config: cacheVariant.Config, autoTransport: true}
	redisVariant     = variant{name: "redis", Config: server.Config{Kind: server.Redis}, optional: true}
	redisTLSVariant  = variant{name: "redis-tls", Config: server.Config{Kind: server.RedisTLS}}
	pipelinedVariant = variant{name: "redis-tls-pipelined", Config: redisTLSVariant.Config, pipeline: true}
)

func (b *bench) keyValueCache(ctx context.Context) {
	const oneNode = " Felix and Redis log every write and sync once per second."
	tcp := func(name string, callers int, text string, peers ...variant) {
		s := b.cacheCalls(ctx, "tcp/"+name, callers, text+oneNode, append(peers, cacheTCPVariant, redisVariant)...)
		for i := 0; s != nil && i < len(peers); i++ {
			s.Compare(cacheTCPVariant.name, peers[i].name,
				report.Higher("throughput", "op/s"), report.Lower("CPU per call", "server µs/op"))
		}
	}
	tcp("callers-1", 1, " Felix's client has its default transport.", redisTLSVariant)
	tcp("callers-50", 50, " Felix's client combines concurrent calls on one connection. go-redis uses a connection for "+
		"each caller, or combines the calls when pipelined.", redisTLSVariant, pipelinedVariant)
	tcp("pipelined", 800, " Both clients combine concurrent calls.", pipelinedVariant)
	b.largeValues(ctx)
	b.keyMemory(ctx, "16B", 16, 0)
	b.keyMemory(ctx, "16B-ttl", 16, time.Hour)
	b.keyMemory(ctx, "256B", 256, 0)
}

// cacheCalls runs a scenario in which each caller alternates between put and get. It returns nil if it is not selected.
func (b *bench) cacheCalls(
	ctx context.Context, name string, callers int, text string, all ...variant,
) *report.Scenario {
	const keys = 1000
	s := b.newScenario("cache", name, fmt.Sprintf("A closed loop of alternating puts and gets over 1,000 keys with "+
		"256 B values. Callers: %d.%s", callers, text),
		"op/s", "get p50 ms", "get p99 ms", "put p50 ms", "put p99 ms", "server µs/op", report.ClientShare)
	run := func(ctx context.Context, d *deployment, window time.Duration, f report.Figures) error {
		var mu sync.Mutex
		var put, get hist.Hist
		putAndGet := func(ctx context.Context, key string) error {
			start := time.Now()
			putErr := d.put(ctx, key)
			stored := time.Now()
			getErr := d.get(ctx, key)
			elapsed := time.Since(stored)
			mu.Lock()
			defer mu.Unlock()
			put.Add(stored.Sub(start))
			get.Add(elapsed)
			return cmp.Or(putErr, getErr)
		}
		return d.meter(f, "op", func() (int64, error) {
			h, err := closedLoop(ctx, callers, keys, putAndGet, during(window))
			quantiles(f, "put ", new(load.QuantilesOf(&put)))
			quantiles(f, "get ", new(load.QuantilesOf(&get)))
			return 2 * h.Count(), err
		})
	}
	b.compare(ctx, s, comparison{variants: all, cost: "server µs/op", setUp: b.deploymentTrials(1, nil, run)})
	return s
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

// connectRedis connects go-redis. With pipeline, it combines concurrent commands, as Felix's client does.
func (d *deployment) connectRedis(ctx context.Context, srv *server.Server, caFile string, pipeline bool) error {
	o := &redis.Options{Addr: srv.Addr, PoolSize: 50}
	if srv.Kind == server.RedisTLS {
		ca, err := os.ReadFile(caFile)
		if err != nil {
			return err
		}
		o.TLSConfig = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS13}
		o.TLSConfig.RootCAs.AppendCertsFromPEM(ca)
	}
	c := redis.NewClient(o)
	closeAfter(ctx, c)
	var commands redis.StringCmdable = c
	if pipeline {
		var err error
		if commands, err = c.AutoPipeline(); err != nil {
			return err
		}
	}
	d.get = func(ctx context.Context, key string) error { return commands.Get(ctx, key).Err() }
	d.set = func(ctx context.Context, key string, value []byte, ttl time.Duration) error {
		return commands.Set(ctx, key, value, ttl).Err()
	}
	return nil
}
