package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const (
	expiryTTL  = time.Second
	expiryRate = 20_000 // keys per second
)

func (b *bench) cacheExpiry(ctx context.Context) {
	s := b.newScenario("cache", "expiry", "20,000 new keys per second with a TTL of 1 s, for two minutes. The delay is "+
		"from one second after a put was sent until a watch or a keyspace notification reports the deletion. "+
		"Memory is resident memory after each third of the time.",
		"key/s", "delay p50 ms", "delay p99 ms", "MiB 1/3", "MiB 2/3", "MiB 3/3", "server µs/key")
	if s == nil {
		return
	}
	seconds := 120
	if b.quick {
		seconds = 3
	}
	setUp := b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Duration(seconds)*time.Second+loadTimeout)
		defer cancel()
		d, err := b.deploy(ctx, v, 1)
		if err != nil {
			return nil, err
		}
		f, keys := report.Figures{}, seconds*expiryRate
		return f, d.meter(f, "key", func() (int64, error) { return int64(keys), d.expireKeys(ctx, keys, f) })
	})
	b.compare(ctx, s, comparison{variants: []variant{pipelinedVariant, cacheTCPVariant}, setUp: setUp, maxTrials: 1})
	s.AtMost("delay p99 ms", s.Median(cacheTCPVariant.name, "delay p99 ms"), 50)
}

// expireKeys puts keys at a fixed rate, and waits for all their deletions. Each key starts with the time when it is due.
func (d *deployment) expireKeys(ctx context.Context, keys int, f report.Figures) error {
	var delays hist.Hist
	var sent atomic.Int64
	start, done := time.Now(), make(chan struct{})
	err := d.watchExpiry(ctx, func(key string) {
		text, _, _ := strings.Cut(key, ":")
		due, _ := strconv.ParseInt(text, 10, 64)
		if delays.Add(max(time.Since(start)-time.Duration(due), 0)); delays.Count() == int64(keys) {
			close(done)
		}
	})
	put := func(ctx context.Context, _ string) error {
		n := sent.Add(1)
		time.Sleep((time.Duration(n) * time.Second / expiryRate).Truncate(time.Millisecond) - time.Since(start))
		return d.putExpiring(ctx, fmt.Sprint(int64(time.Since(start)+expiryTTL), ":", n))
	}
	for third := 1; third <= 3 && err == nil; third++ {
		err = forEachKey(ctx, 200, keys/3, put)
		memory, rssErr := harness.ReadMemory(d.pids[0])
		f[fmt.Sprintf("MiB %d/3", third)], err = float64(memory.RSS)/(1<<20), errors.Join(err, rssErr)
	}
	if err != nil {
		return err
	}
	select {
	case <-done:
		quantiles(f, "delay ", new(load.QuantilesOf(&delays)))
		return nil
	case <-ctx.Done():
		return errors.New("not every deletion was reported")
	}
}

func watchDeletes(ctx context.Context, kv *client.Cache, deleted func(key string)) error {
	ready := make(chan error, 2) // the ready event and the final error
	go func() {
		for e, err := range kv.Watch(ctx, "", client.WatchOptions{Prefix: true}) {
			if err != nil || e.Kind == client.CacheReady {
				ready <- err
			} else if e.Kind == client.CacheDelete {
				deleted(e.Key)
			}
		}
	}()
	return <-ready
}
