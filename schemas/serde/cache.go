package serde

import (
	"context"
	"crypto/sha256"
	"errors"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/schemas/format"
)

const (
	// maxEntryBytes keeps one schema from emptying the cache.
	maxEntryBytes = MaxCachedBytes / 2
	// refreshWait is how long a request waits for the registry if it could use an expired entry instead.
	refreshWait = time.Second
)

// Cache is an LRU cache of the parsed schemas of all tenants. It is safe for concurrent use.
type Cache struct {
	slots *Slots

	mu      sync.Mutex
	entries map[cacheKey]*entry
	order   list.List[entry] // the least recently used is first
	bytes   int
	loading map[cacheKey]chan struct{} // each is closed when its load ends
}

// NewCache returns an empty Cache.
func NewCache(slots *Slots) *Cache {
	return &Cache{slots: slots, entries: map[cacheKey]*entry{}, loading: map[cacheKey]chan struct{}{}}
}

// cacheKey has either a version, which selects a schema for encoding, or an ID, which selects one for decoding.
type cacheKey struct {
	tenant      string
	incarnation uint64
	subject     string
	version     int    // Latest or positive
	id          string // an ID or a GUID
}

type entry struct {
	*loaded
	key     cacheKey
	expires time.Time
	node    list.Node[entry]
}

// loaded is a schema of a subject. It is immutable, and does not depend on the user who has loaded it.
type loaded struct {
	id, version int
	references  []string // the other subjects that it reveals
	parsed
}

// parsed is the result of parsing some texts. A failure is kept too, so that a hostile schema is parsed only once.
type parsed struct {
	digest  [sha256.Size]byte // of the texts
	encoder *format.Schema
	decoder *format.Decoder
	err     error
	bytes   int
}

// loadFunc fetches a schema. expired is its previous entry, or nil.
type loadFunc func(ctx context.Context, expired *loaded) (*loaded, error)

// peek returns the schema of key, or nil, and whether it has not expired.
func (c *Cache) peek(key cacheKey) (_ *loaded, isFresh bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.peekLocked(key, time.Time{})
}

// peekLocked also counts an entry as expired unless its load began after the given time.
func (c *Cache) peekLocked(key cacheKey, after time.Time) (_ *loaded, isFresh bool) {
	e := c.entries[key]
	if e == nil {
		return nil, false
	}
	c.order.MoveToBack(&e.node)
	return e.loaded, time.Now().Before(e.expires) && e.expires.Add(-CacheTTL).After(after)
}

// get returns the schema of key. If it is missing or has expired, one caller at a time loads it. Errors are not shared
// between them, because they depend on the user, and because a missing schema may just have been registered.
// An entry whose load did not begin after the given time has expired for this caller, but not for the others.
func (c *Cache) get(ctx context.Context, key cacheKey, after time.Time, load loadFunc) (*loaded, error) {
	for {
		c.mu.Lock()
		cached, isFresh := c.peekLocked(key, after)
		other := c.loading[key]
		if !isFresh && other == nil {
			c.loading[key] = make(chan struct{})
		}
		c.mu.Unlock()
		if isFresh {
			return cached, nil
		}
		if other == nil {
			return c.reload(ctx, key, cached, load)
		}
		select {
		case <-other:
		case <-ctx.Done():
			return nil, ErrUnavailable
		}
	}
}

// errNoResponse means that the registry has not said whether an expired entry is still current.
var errNoResponse = errors.New("serde: the registry has not responded")

// reload calls load, and then ends the caller's turn.
func (c *Cache) reload(ctx context.Context, key cacheKey, expired *loaded, load loadFunc) (*loaded, error) {
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		close(c.loading[key])
		delete(c.loading, key)
	}()
	expires := time.Now().Add(CacheTTL)
	schema, err := load(ctx, expired)
	switch {
	case err == nil:
	case !errors.Is(err, errNoResponse):
		// The schema was deleted or replaced, unless the error concerns only this user.
		if errors.Is(err, ErrUnknownSchema) {
			c.set(key, nil, expires)
		}
		return nil, err
	case expired == nil || ctx.Err() != nil:
		// A caller that has left proves no outage, so it must not extend the life of an entry.
		return nil, ErrUnavailable
	default:
		schema = expired // clients keep working while the registry has no leader
	}
	c.set(key, schema, expires)
	return schema, nil
}

// set replaces an entry, or deletes it if schema is nil.
func (c *Cache) set(key cacheKey, schema *loaded, expires time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.entries[key]; old != nil {
		c.removeLocked(old)
	}
	if schema == nil {
		return
	}
	e := &entry{loaded: schema, key: key, expires: expires}
	c.entries[key], c.bytes = e, c.bytes+e.memoryBytes()
	c.order.PushBack(e, &e.node)
	for c.bytes > MaxCachedBytes {
		c.removeLocked(c.order.Front())
	}
}

func (c *Cache) removeLocked(e *entry) {
	c.order.Remove(&e.node)
	delete(c.entries, e.key)
	c.bytes -= e.memoryBytes()
}

func (e *entry) memoryBytes() int { return e.bytes + minEntryBytes*(2+len(e.references)) }
