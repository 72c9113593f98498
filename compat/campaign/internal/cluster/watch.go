package cluster

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/felixproto/wire"
)

const (
	watchedCache = "watched"
	watchShards  = 2
)

// watchWorkload creates consecutively numbered keys in a Quorum cache. One prefix watch must deliver each key exactly
// once, in order within each shard.
type watchWorkload struct {
	campaign.Violations
	counters
	loops

	next [watchShards]int // lowest number that each shard may deliver next
}

func (w *watchWorkload) start(ctx context.Context, d *deployment) error {
	if err := d.create(ctx, "cache", watchedCache, watchShards, 3, "Quorum"); err != nil {
		return err
	}
	w.add("events", 0)
	w.repeat(ctx, 0, func(ctx context.Context) {
		opts := client.WatchOptions{Prefix: true, Current: true}
		for e, err := range d.clients[1].Cache(watchedCache).Watch(ctx, "", opts) {
			if err == nil {
				err = w.observe(e)
			}
			if err != nil && ctx.Err() == nil {
				w.Failf("%v", err)
			}
		}
		<-ctx.Done()
	})
	w.repeat(ctx, 50*time.Millisecond, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		key := fmt.Sprint(w.progress()["keys"])
		// The condition makes it safe to repeat a write whose outcome is unknown.
		if _, _, err := d.clients[2].Cache(watchedCache).PutIf(ctx, key, []byte(key), 0, client.NoVersion); err == nil {
			w.add("keys", 1)
		}
	})
	return nil
}

func watchShardOf(n int) uint32 {
	return wire.ShardOf([]byte(strconv.Itoa(n)), watchShards, wire.MappingModulo)
}

// observe returns an error unless e is the creation of its shard's next key.
func (w *watchWorkload) observe(e client.CacheEvent) error {
	if e.Kind == client.CacheReady {
		return nil
	}
	n := w.next[e.Shard]
	for watchShardOf(n) != e.Shard {
		n++
	}
	w.next[e.Shard] = n + 1
	if e.Kind != client.CachePut || e.Key != strconv.Itoa(n) {
		return fmt.Errorf("shard %d: got %s %q at offset %d, want key %d", e.Shard, e.Kind, e.Key, e.Offset, n)
	}
	w.add("events", 1)
	w.add(fmt.Sprint("shard ", e.Shard), 1)
	return nil
}

func (w *watchWorkload) check() []string { return w.Failures() }

func (w *watchWorkload) finish(ctx context.Context) (string, error) {
	defer w.stop()
	err := await(ctx, "the watch", func(context.Context) error {
		if counts := w.progress(); counts["events"] < counts["keys"] {
			return fmt.Errorf("events are missing: %v", counts)
		}
		return nil
	})
	return fmt.Sprintf("%d events", w.progress()["events"]), err
}
