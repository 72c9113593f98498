package console

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/await"
)

const (
	keysPerPage = 50
	// maxScanTime limits the listing of a cache. The protocol has no sorted listing, so each page reads every entry that
	// has the prefix.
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

// keyPage selects the first keys at or after a cursor from events that arrive in any order.
type keyPage struct {
	cacheInfo
	Entries    []cacheEntry // sorted by key
	NextCursor string       // the first key that did not fit
	Scanned    int
	Bytes      int
	Partial    bool   // the scan ran out of time
	Error      string // why the keys could not be listed

	cursor string
}

func (p *keyPage) apply(e *client.CacheEvent) {
	i, found := slices.BinarySearchFunc(p.Entries, e.Key,
		func(entry cacheEntry, key string) int { return strings.Compare(entry.Key, key) })
	if e.Kind == client.CacheReset {
		p.Entries = slices.DeleteFunc(p.Entries, func(entry cacheEntry) bool { return entry.Shard == e.Shard })
		return
	}
	if found {
		p.Entries = slices.Delete(p.Entries, i, i+1)
	}
	if e.Kind != client.CachePut {
		return
	}
	p.Scanned, p.Bytes = p.Scanned+1, p.Bytes+len(e.Key)+len(e.Value)
	if e.Key < p.cursor || p.NextCursor != "" && e.Key >= p.NextCursor {
		return
	}
	if p.Entries = slices.Insert(p.Entries, i, newCacheEntry(e, previewBytes)); len(p.Entries) > keysPerPage {
		p.Entries, p.NextCursor = p.Entries[:keysPerPage], p.Entries[keysPerPage].Key
	}
}

func loadCacheKeys(r *request) (_ any, err error) {
	page := &keyPage{cursor: r.raw("cursor")}
	if page.cacheInfo, err = r.describeCache(); err != nil || !page.Durable {
		return page, err
	}
	cache, err := r.cache()
	if err != nil {
		page.Error = messageOf(err)
		return page, nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, maxScanTime)
	defer cancel()
	for e, err := range cache.Watch(ctx, r.raw("prefix"), client.WatchOptions{Prefix: true, Current: true}) {
		if page.Partial = err != nil && ctx.Err() != nil && page.Scanned > 0; !page.Partial {
			page.Error = messageOf(err)
		}
		if err != nil || e.Kind == client.CacheReady {
			break
		}
		page.apply(&e)
	}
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
	return g.Wait()
}
