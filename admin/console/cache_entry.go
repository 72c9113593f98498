package console

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/url"
	"strings"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/units"
)

const (
	// maxEditBytes limits the values that the page of an entry shows and lets the user edit.
	maxEditBytes = 64 << 10
	// maxCommandValueBytes limits a value in a command line. A longer one is read from standard input.
	maxCommandValueBytes = 200
)

// entryPage shows the value and the counter of a key, which are independent.
type entryPage struct {
	Cache cacheInfo
	cacheEntry
	Editable   bool   // a text area preserves the value
	Text       string // the value, if it is editable
	Counter    *int64
	CounterTTL time.Duration // 0 if it never expires
}

func loadEntry(r *request) (_ any, err error) {
	page := entryPage{cacheEntry: cacheEntry{Key: r.raw("key"), Version: client.NoVersion}, Editable: true}
	if page.Cache, err = r.describeCache(); err != nil {
		return nil, err
	}
	cache, err := r.cache()
	if err != nil {
		return nil, err
	}
	e, err := currentEntry(r.ctx, cache, page.Key)
	if err == nil {
		e.Shard = page.Cache.shardOf(page.Key)
		page.cacheEntry = newCacheEntry(&e, maxEditBytes)
		page.Editable = !page.Value.Truncated && page.Value.View != viewHex && !bytes.ContainsRune(e.Value, '\r')
		if page.Editable {
			page.Text = string(e.Value)
		}
	} else if !errors.Is(err, client.ErrCacheMiss) {
		return nil, r.cacheError(err, auth.CacheRead)
	}
	switch sum, err := cache.Counter(r.ctx, page.Key); {
	case err == nil:
		page.Counter = &sum
		if ttl, _ := cache.CounterTTL(r.ctx, page.Key); ttl > 0 { // it may have expired meanwhile
			page.CounterTTL = ttl.Truncate(time.Second) + time.Second
		}
	case !errors.Is(err, client.ErrCacheMiss) && page.Cache.Durable:
		return nil, err
	}
	return page, nil
}

// currentEntry reads a key with its expiry time.
func currentEntry(ctx context.Context, c *client.Cache, key string) (e client.CacheEvent, err error) {
	entries, err := c.GetMany(ctx, key)
	if err != nil {
		return e, err
	}
	found := entries[0]
	if !found.Exists {
		return e, client.ErrCacheMiss
	}
	e = client.CacheEvent{Key: key, Value: found.Value, Version: found.Version}
	if found.TTL > 0 {
		e.Expires = time.Now().Add(found.TTL)
	}
	return e, nil
}

// textArea returns a field with the line endings that the user saw. Browsers submit them as CRLF.
func (r *request) textArea(name string) string { return strings.ReplaceAll(r.raw(name), "\r\n", "\n") }

func putCommand(r *request) command {
	value := r.textArea("value")
	if value == "" || len(value) > maxCommandValueBytes {
		value = "-"
	}
	return r.cacheCommand("cache", "put").arg(cmp.Or(r.raw("key"), "KEY")).arg(value).flag("ttl", enteredTTL(r))
}

// enteredTTL returns the TTL in the form, or "" if the key never expires.
func enteredTTL(r *request) string {
	if ttl := r.value("ttl"); ttl != "never" && ttl != "unlimited" {
		return ttl
	}
	return ""
}

func parseTTL(r *request) (time.Duration, error) {
	ttl, err := units.ParseDuration(cmp.Or(enteredTTL(r), "0"))
	if err != nil {
		return 0, invalid("Enter a TTL such as 90s, 30m or 24h, or leave it empty for a key that never expires.")
	}
	return ttl, nil
}

// putEntry stores a value unless the key has changed since the form was loaded. Without a version, the key must be new.
func putEntry(r *request) (outcome, error) {
	ttl, err := parseTTL(r)
	if err != nil {
		return outcome{}, err
	}
	version, err := r.number("version", client.NoVersion)
	if err != nil {
		return outcome{}, err
	}
	cache, err := r.cache()
	if err != nil {
		return outcome{}, err
	}
	key := r.raw("key")
	if ttl > 0 && r.value("ttl") == r.value("old_ttl") { // time has passed since the form showed it
		if left, err := cache.TTL(r.ctx, key); err == nil {
			ttl = left
		}
	}
	switch applied, _, err := cache.PutIf(r.ctx, key, []byte(r.textArea("value")), ttl, version); {
	case err != nil:
		return outcome{}, r.cacheError(err, auth.CacheWrite)
	case !applied && r.value("version") == "":
		return outcome{}, invalid("The key already exists. Open it to change its value.")
	case !applied:
		return outcome{}, invalid("The key has changed since you opened it. Check its value, and save again to replace it.")
	}
	next := link("caches", r.namespace(), r.path("cache"), "entry") + "?key=" + url.QueryEscape(key)
	return outcome{message: "Stored the value.", next: next}, nil
}

func deleteEntry(r *request) (outcome, error) {
	cache, err := r.cache()
	if err != nil {
		return outcome{}, err
	}
	switch value, err := cache.Delete(r.ctx, r.raw("key")); {
	case err != nil:
		return outcome{}, r.cacheError(err, auth.CacheWrite)
	case value == nil:
		return outcome{}, notFound("The key does not exist, so nothing was deleted. It may have expired.")
	}
	return outcome{message: "Deleted key " + r.raw("key") + ".", next: link("caches", r.namespace(), r.path("cache"))}, nil
}

func addToCounter(r *request) (outcome, error) {
	delta, err := r.number("delta", 1)
	if err != nil {
		return outcome{}, err
	}
	cache, err := r.cache()
	if err != nil {
		return outcome{}, err
	}
	sum, err := cache.Add(r.ctx, r.raw("key"), delta)
	return outcome{message: "The counter is now " + formatCount(sum) + "."}, r.cacheError(err, auth.CacheWrite)
}

func expireCounter(r *request) (outcome, error) {
	ttl, err := parseTTL(r)
	if err != nil {
		return outcome{}, err
	}
	cache, err := r.cache()
	if err != nil {
		return outcome{}, err
	}
	if err = cache.ExpireCounter(r.ctx, r.raw("key"), ttl); errors.Is(err, client.ErrCacheMiss) {
		return outcome{}, errNoCounter
	}
	return outcome{message: "Set the counter's TTL."}, r.cacheError(err, auth.CacheWrite)
}

var errNoCounter = notFound("The counter does not exist. It may have expired.")

func deleteCounter(r *request) (outcome, error) {
	cache, err := r.cache()
	if err != nil {
		return outcome{}, err
	}
	existed, err := cache.DeleteCounter(r.ctx, r.raw("key"))
	if err == nil && !existed {
		return outcome{}, errNoCounter
	}
	return outcome{message: "Deleted the counter " + r.raw("key") + "."}, r.cacheError(err, auth.CacheWrite)
}

func downloadEntry(r *request) error {
	defer r.limitTime()()
	cache, err := r.cache()
	if err != nil {
		return err
	}
	value, err := cache.Get(r.ctx, r.raw("key"))
	if errors.Is(err, client.ErrCacheMiss) {
		return notFound("The key does not exist.")
	} else if err != nil {
		return r.cacheError(err, auth.CacheRead)
	}
	r.attach(r.raw("key"), value)
	return nil
}
