package tiered

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
)

const (
	largeRecords = 2_000_000_000 / recordBytes
	// Writes never wait for the store, so disk use is limited only at a rate that the store sustains.
	largeBytesPerSecond = 40_000_000
	largeSegmentBytes   = 16 << 20
	largeLocalBytes     = 64 << 20
	largeCacheBytes     = 128 << 20
)

func TestDiskUseStaysBounded(t *testing.T) {
	if os.Getenv("FELIX_TEST_TIERED_LARGE") == "" {
		t.Skip("set FELIX_TEST_TIERED_LARGE=1 to write 2 GB")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	env := []string{fmt.Sprint("FELIX_TIERED_STORAGE_CACHE_BYTES=", largeCacheBytes)}
	c := startClusterWith(t, harness.ClusterOptions{Nodes: 1, FelixEnv: env}, largeSegmentBytes, largeLocalBytes)
	native, err := client.Connect(ctx, client.Config{
		Addrs: c.Addrs("native"), CAFile: c.DevFile("ca.pem"), Token: client.TokenFile(c.DevFile("token")),
	})
	must(t, err)
	defer func() { _ = native.Close() }()

	// The limit allows for two segments and for uploads that lag by five seconds.
	const logLimit = largeLocalBytes + 2*largeSegmentBytes + 5*largeBytesPerSecond
	// The measurement is not atomic, and a reused file briefly keeps its old size.
	const cacheLimit = largeCacheBytes + 5<<20
	for _, phase := range []struct {
		name string
		run  func()
	}{
		{"write", func() { c.writeLarge(ctx) }},
		{"Kafka reader", func() { readWithKafka(ctx, c) }},
		{"native reader", func() { readWithSubscription(ctx, t, native) }},
		{"queue reader", func() { readWithQueue(ctx, t, native) }},
	} {
		start := time.Now()
		logs, cache := c.peakDiskUse(phase.run)
		memory, err := harness.ReadMemory(c.Nodes[0].PID())
		must(t, err)
		t.Logf("%s: %.1f s; peak %d MiB of logs and %d MiB of cache; peak RSS so far %d MiB; %.0f MB downloaded so far",
			phase.name, time.Since(start).Seconds(), logs>>20, cache>>20, memory.PeakRSS>>20,
			c.metric("felix_tier_downloaded_bytes_total")/1e6)
		if logs == 0 || logs > logLimit || cache > cacheLimit {
			t.Errorf("%s: want at most %d MiB of logs and %d MiB of cache", phase.name, logLimit>>20, cacheLimit>>20)
		}
	}
}

// peakDiskUse calls f, and returns the largest sizes in bytes of the first node's logs and cache in the meantime.
func (c *cluster) peakDiskUse(f func()) (logs, cache int64) {
	dir := filepath.Join(c.DataDir(), c.Nodes[0].ID)
	ctx, cancel := context.WithCancel(c.t.Context())
	var wg sync.WaitGroup
	defer cancel() // f may end the test
	wg.Go(func() {
		for harness.Sleep(ctx, 50*time.Millisecond) == nil {
			logs = max(logs, directoryBytes(filepath.Join(dir, "shards")))
			cache = max(cache, directoryBytes(filepath.Join(dir, "tier-cache")))
		}
	})
	f()
	cancel()
	wg.Wait()
	return logs, cache
}

// directoryBytes returns the size of the files below dir. It skips those that are deleted during the walk.
func directoryBytes(dir string) (total int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			if info, err := entry.Info(); err == nil {
				total += info.Size()
			}
		}
		return nil
	})
	return total
}

func (c *cluster) writeLarge(ctx context.Context) {
	const step = 1000
	start := time.Now()
	for from := 0; from < largeRecords; from += step {
		due := start.Add(time.Duration(from) * recordBytes * time.Second / largeBytesPerSecond)
		must(c.t, harness.Sleep(ctx, time.Until(due)))
		c.produce(c.kafka, labels("record", from, from+step))
	}
	const localRecords = (largeLocalBytes + 2*largeSegmentBytes) / recordBytes
	await(c.t, "the uploads", func() bool { return c.localStart() >= largeRecords-localRecords })
}

// checkRecord fails the test unless a reader's record number i is the one that was written at that offset.
func checkRecord(t *testing.T, i int, offset int64, got []byte) {
	if offset != int64(i) || !bytes.Equal(got, value(fmt.Sprint("record-", i))) {
		t.Fatalf("record %d has offset %d and value %.20q", i, offset, got)
	}
}

func readWithKafka(ctx context.Context, c *cluster) {
	cl := c.dial(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()))
	for i := 0; i < largeRecords; {
		fetches := cl.PollFetches(ctx)
		must(c.t, fetches.Err())
		for r := range fetches.RecordsAll() {
			checkRecord(c.t, i, r.Offset, r.Value)
			i++
		}
	}
}

func readWithSubscription(ctx context.Context, t *testing.T, native *client.Client) {
	sub, err := native.Subscribe(ctx, client.Stream{Name: topic}, client.SubscribeOptions{Start: client.Earliest()})
	must(t, err)
	defer func() { _ = sub.Close() }()
	for i := range largeRecords {
		event, err := sub.Next(ctx)
		must(t, err)
		checkRecord(t, i, event.Offset, event.Value)
	}
}

func readWithQueue(ctx context.Context, t *testing.T, native *client.Client) {
	queue := native.Queue(client.Stream{Name: topic}, "workers")
	_, err := queue.Create(ctx, 0, client.Earliest())
	must(t, err)
	for i := 0; i < largeRecords; {
		jobs, err := queue.Poll(ctx, 0, client.PollOptions{MaxJobs: 500, Wait: time.Second})
		must(t, err)
		for _, job := range jobs {
			checkRecord(t, i, job.Offset, job.Value)
			i++
		}
		var acks sync.WaitGroup
		for _, job := range jobs {
			acks.Go(func() {
				if err := queue.Ack(ctx, job); err != nil {
					t.Errorf("acknowledge offset %d: %v", job.Offset, err)
				}
			})
		}
		acks.Wait()
	}
}
