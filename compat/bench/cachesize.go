package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

// recordVariant publishes each value to a stream instead of putting it in a cache.
var recordVariant = variant{name: "felix-tcp, record", Config: cacheVariant.Config, tcp: true}

// largeValues measures puts and gets of values that a durable cache does not keep in memory.
func (b *bench) largeValues(ctx context.Context) {
	const callers, keys = 4, 100
	value := make([]byte, 100_000)
	measure := func(name, text string, prepare func(context.Context, *deployment) (operation, error), peers ...variant) {
		s := b.newScenario("cache", "100KB/"+name, "Each of 4 callers "+text, "op/s", "server µs/op", "client µs/op")
		calls := map[*deployment]operation{}
		setUp := func(ctx context.Context, d *deployment) (err error) {
			calls[d], err = prepare(ctx, d)
			return err
		}
		run := func(ctx context.Context, d *deployment, window time.Duration, f report.Figures) error {
			return d.meter(f, "op", func() (int64, error) {
				// A second of puts can write a gigabyte.
				h, err := closedLoop(ctx, callers, keys, calls[d], during(min(window, time.Second)))
				return h.Count(), err
			})
		}
		b.compare(ctx, s, comparison{
			variants: append(peers, cacheTCPVariant), cost: "server µs/op", setUp: b.deploymentTrials(1, setUp, run),
		})
		for i := 0; s != nil && i < len(peers); i++ {
			s.Compare(cacheTCPVariant.name, peers[i].name, report.Lower("CPU per call", "server µs/op"))
		}
	}
	puts := func(ctx context.Context, d *deployment) (operation, error) {
		if d.variant.tcp { // only recordVariant and its copy for -baseline
			return publishesOf(ctx, d, value)
		}
		return func(ctx context.Context, key string) error { return d.set(ctx, key, value, 0) }, nil
	}
	gets := func(ctx context.Context, d *deployment) (operation, error) {
		put, err := puts(ctx, d)
		return d.get, cmp.Or(err, forEachKey(ctx, callers, keys, put))
	}
	measure("put", "puts a value of 100 KB, or publishes it as a record.", puts, recordVariant, redisTLSVariant)
	measure("get", "gets a value of 100 KB. Felix reads it from the page cache.", gets, redisTLSVariant)
}

// publishesOf creates a stream and returns an operation that publishes value to it.
func publishesOf(ctx context.Context, d *deployment, value []byte) (operation, error) {
	createErr := createResource(ctx, &d.felix, "stream",
		map[string]any{"stream": httpStream.Name, "durable": true, "shards": 1})
	c, err := d.dialFelix(ctx)
	if err := cmp.Or(createErr, err); err != nil {
		return nil, err
	}
	p, err := c.NewPublisher(httpStream, client.PublisherOptions{})
	return func(ctx context.Context, _ string) error {
		return errorOf(p.Publish(ctx, client.Record{Value: value}))
	}, err
}

// keyMemory measures the memory of a key, including the garbage that has not been collected.
func (b *bench) keyMemory(ctx context.Context, name string, valueBytes int, ttl time.Duration) {
	const callers = 200
	keys, value := pick(b, 200_000, 1_000_000), make([]byte, valueBytes)
	s := b.newScenario("cache", "memory/"+name, fmt.Sprintf("Growth of the anonymous RSS while a server stores %d "+
		"new keys of 12 B with values of %d B. The TTL is %s. Felix's tail cache, which has a fixed limit for all logs, "+
		"is off.", keys, valueBytes, ttl), "B/key", "server µs/op")
	felix := cacheTCPVariant
	felix.Env = append([]string{"FELIX_HOT_TAIL_BYTES=0"}, felix.Env...)
	setUp := b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
		d, err := b.deploy(ctx, v, 1)
		if err != nil {
			return nil, err
		}
		f := report.Figures{}
		before, beforeErr := harness.ReadMemory(d.pids[0])
		loadErr := d.meter(f, "op", func() (int64, error) {
			return int64(keys), forEachKey(ctx, callers, keys, func(ctx context.Context, key string) error {
				return d.set(ctx, key, value, ttl)
			})
		})
		after, err := harness.ReadMemory(d.pids[0])
		f["B/key"] = float64(after.Anon-before.Anon) / float64(keys)
		return f, cmp.Or(beforeErr, loadErr, err)
	})
	b.compare(ctx, s, comparison{
		variants: []variant{pipelinedVariant, felix}, setUp: setUp, maxTrials: 3, noProfile: true,
	})
	if s != nil {
		s.Compare(cacheTCPVariant.name, pipelinedVariant.name, report.Lower("memory per key", "B/key"))
	}
}
