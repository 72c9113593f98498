package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/native"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/felixproto/wire"
)

// forwardedCache compares pipelined calls to the owner of a cache with the same calls through another node. It uses
// raw streams, because the Go client would send both to the owner.
func (b *bench) forwardedCache(ctx context.Context) {
	const streams, depth = 8, 64
	direct, forwarded := cacheVariant.named("felix, direct"), cacheVariant.named("felix, forwarded")
	s := b.newScenario("cache", "replicas-3/forwarded", fmt.Sprintf("%d TCP streams each pipeline %d alternating puts and "+
		"gets with 256 B values, to the cache's owner or to another node. Three replicas.", streams, depth),
		"op/s", "server µs/op", report.ClientShare)
	if s == nil {
		return
	}
	var burst []byte
	scope := wire.CacheScope{TenantID: native.Tenant, Namespace: native.Namespace, Cache: streamName}
	for i := range depth / 2 {
		burst = wire.AppendMessage(burst, &wire.CachePut{CacheScope: scope, Key: cacheKey(i), Value: payload})
		burst = wire.AppendMessage(burst, &wire.CacheGet{CacheScope: scope, Key: cacheKey(i)})
	}
	place := func(ctx context.Context, d *deployment) error { return d.put(ctx, cacheKey(0)) }
	run := func(ctx context.Context, d *deployment, window time.Duration, f report.Figures) error {
		conn, err := d.dialCacheNode(ctx, d.variant.name == direct.name)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()
		idle := make(chan *native.Stream, streams)
		for range streams {
			stream, err := conn.Open(ctx)
			if err != nil {
				return err
			}
			idle <- stream
		}
		send := func(context.Context, string) error {
			stream := <-idle
			defer func() { idle <- stream }()
			return stream.Pipeline(burst, depth)
		}
		return d.meter(f, "op", func() (int64, error) {
			h, err := closedLoop(ctx, streams, 1, send, during(window))
			return depth * h.Count(), err
		})
	}
	b.compare(ctx, s, comparison{
		variants: []variant{direct, forwarded}, cost: "server µs/op", setUp: b.deploymentTrials(clusterNodes, place, run),
	})
	s.Compare(forwarded.name, direct.name, report.Higher("throughput", "op/s", 0.5))
}

// dialCacheNode connects to the node that owns the cache, or to one that does not.
func (d *deployment) dialCacheNode(ctx context.Context, owner bool) (*native.Conn, error) {
	dev := filepath.Join(d.felix.DataDir, "dev")
	target := native.Target{
		Addr: d.felix.Native, CAFile: filepath.Join(dev, "ca.pem"), TokenFile: filepath.Join(dev, "token"), TCP: true,
	}
	conn, err := target.Dial(ctx)
	if err != nil {
		return nil, err
	}
	addr, err := conn.CacheOwner(ctx, streamName)
	if err = errors.Join(err, conn.Close()); err != nil {
		return nil, err
	}
	nodes := d.cluster.Addrs("native")
	i := slices.Index(nodes, addr)
	if i < 0 {
		return nil, fmt.Errorf("the cache's owner %q is none of %v", addr, nodes)
	}
	if !owner {
		i = (i + 1) % len(nodes)
	}
	target.Addr = nodes[i]
	return target.Dial(ctx)
}
