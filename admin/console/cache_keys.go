package console

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/await"
)

const (
	keysPerPage = 50
	// maxScanTime limits the listing of a cache. A scan is sorted only within a shard, so each page scans every key
	// that has the prefix.
	maxScanTime = 5 * time.Second
	// A watch sends its newest watchRows changes once per watchInterval, so that a busy cache cannot flood the browser.
	watchRows     = 50
	watchInterval = 250 * time.Millisecond
)

// cacheEntry is a key with a preview of its value.
type cacheEntry struct {
	Key     string
	Shard   uint32
	Version int64
	Expires time.Time
	Value   payload
}

func newCacheEntry(e *client.CacheEvent, limit int) cacheEntry {
	return cacheEntry{e.Key, e.Shard, e.Version, e.Expires, newPayload(e.Value, "", limit)}
}

// TTL returns the time until the entry expires, rounded up to seconds, or 0 if it never does.
func (e cacheEntry) TTL() time.Duration {
	if e.Expires.IsZero() {
		return 0
	}
	return max(time.Until(e.Expires), 0).Truncate(time.Second) + time.Second
}

// keyPage selects the first keys at or after a cursor from keys that arrive in any order.
type keyPage struct {
	cacheInfo
	Entries    []cacheEntry // sorted by key
	NextCursor string       // the first key that did not fit
	Scanned    int
	Partial    bool   // the scan ran out of time
	Error      string // why the keys could not be listed

	cursor string
	keys   []string // sorted
}

func (p *keyPage) add(key string) {
	p.Scanned++
	if key < p.cursor || p.NextCursor != "" && key >= p.NextCursor {
		return
	}
	i, _ := slices.BinarySearch(p.keys, key)
	if p.keys = slices.Insert(p.keys, i, key); len(p.keys) > keysPerPage {
		p.keys, p.NextCursor = p.keys[:keysPerPage], p.keys[keysPerPage]
	}
}

func (p *keyPage) scan(ctx context.Context, cache *client.Cache, prefix string) error {
	ctx, cancel := context.WithTimeout(ctx, maxScanTime)
	defer cancel()
	for e, err := range cache.Scan(ctx, prefix, client.ScanOptions{KeysOnly: true}) {
		switch {
		case err == nil:
			p.add(e.Key)
		case ctx.Err() != nil && p.Scanned > 0:
			p.Partial = true
		default:
			return err
		}
	}
	return nil
}

// readValues reads the selected keys one by one, so that only one whole value is in memory.
func (p *keyPage) readValues(ctx context.Context, cache *client.Cache) error {
	for _, key := range p.keys {
		switch e, err := currentEntry(ctx, cache, key); {
		case err == nil:
			p.Entries = append(p.Entries, newCacheEntry(&e, previewBytes))
		case !errors.Is(err, client.ErrCacheMiss):
			return err
		}
	}
	return nil
}

func loadCacheKeys(r *request) (_ any, err error) {
	page := &keyPage{cursor: r.raw("cursor")}
	if page.cacheInfo, err = r.describeCache(); err != nil {
		return page, err
	}
	cache, err := r.cache()
	if err == nil {
		err = page.scan(r.ctx, cache, r.raw("prefix"))
	}
	if err == nil && len(page.keys) == 0 && !page.Partial && r.dropCursor() {
		return loadCacheKeys(r)
	}
	if err == nil {
		err = page.readValues(r.ctx, cache)
	}
	page.Error = messageOf(r.cacheError(err, auth.CacheRead))
	return page, nil
}

// cacheChange is a row of the watch page.
type cacheChange struct {
	cacheEntry
	Kind client.CacheEventKind
	Seen time.Time
	Link string
}

// changeBuffer holds the newest changes that have not been sent to the browser.
type changeBuffer struct {
	mu      sync.Mutex
	changes []cacheChange // oldest first
	status  watchStatus
}

type watchStatus struct {
	Ready         bool
	Seen, Omitted int
}

func (b *changeBuffer) add(e *client.CacheEvent, link string) {
	change := cacheChange{newCacheEntry(e, previewBytes), e.Kind, time.Now(), link}
	b.mu.Lock()
	defer b.mu.Unlock()
	if e.Kind == client.CacheReady {
		b.status.Ready = true
		return
	}
	b.status.Seen++
	if b.changes = append(b.changes, change); len(b.changes) > watchRows {
		b.changes = b.changes[1:]
		b.status.Omitted++
	}
}

// take empties the buffer and returns its changes, newest first.
func (b *changeBuffer) take() ([]cacheChange, watchStatus) {
	b.mu.Lock()
	defer b.mu.Unlock()
	changes := b.changes
	b.changes = nil
	slices.Reverse(changes)
	return changes, b.status
}

func watchCache(r *request) error {
	s, err := r.events()
	if err != nil {
		return err
	}
	cache, err := r.cache()
	if err != nil {
		return err
	}
	var buffer changeBuffer
	prefix, page := r.raw("prefix"), link("caches", r.namespace(), r.path("cache"))
	g, ctx := errgroup.WithContext(r.ctx)
	g.Go(func() error {
		for e, err := range cache.Watch(ctx, prefix, client.WatchOptions{Prefix: true}) {
			if err != nil {
				return err
			}
			buffer.add(&e, page)
		}
		return nil
	})
	g.Go(func() (err error) {
		for sent := (watchStatus{}); err == nil && await.Sleep(ctx, watchInterval) == nil; {
			if changes, status := buffer.take(); status != sent {
				sent = status
				err = errors.Join(s.send("prepend", "changes", "changes", changes), s.send("replace", "status", "status", status))
			}
		}
		return err
	})
	return r.cacheError(g.Wait(), auth.CacheRead)
}
