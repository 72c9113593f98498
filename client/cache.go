package client

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
)

// ErrCacheMiss means that a key or counter does not exist. An unknown cache yields ErrNotFound instead.
var ErrCacheMiss = errors.New("felix: cache miss")

var errInvalidKey = &Error{Code: CodeInvalidRequest, Class: ClassFatal, Message: "a cache key must be valid UTF-8"}

// Cache is a handle to a cache. It is safe for concurrent use, and concurrent calls are pipelined.
//
// Reads are retried until Config.RequestTimeout. A write that may have been applied is never retried: it fails with an
// error that matches ErrOutcomeUnknown.
type Cache struct {
	c     *Client
	scope wire.CacheScope
}

// Cache returns a handle to a cache. A cache outside the default namespace is named "namespace/name". It does not
// contact the server.
func (c *Client) Cache(name string) *Cache { return c.CacheIn(parseCacheName(name)) }

func parseCacheName(name string) (namespace, cache string) {
	if namespace, cache, ok := strings.Cut(name, "/"); ok {
		return namespace, cache
	}
	return ids.DefaultNamespace, name
}

// CacheIn is like Cache for the given namespace.
func (c *Client) CacheIn(namespace, name string) *Cache {
	namespace = cmp.Or(namespace, ids.DefaultNamespace)
	return &Cache{c: c, scope: wire.CacheScope{TenantID: c.cfg.Tenant, Namespace: namespace, Cache: name}}
}

// NoVersion is the version of a key that does not exist.
const NoVersion int64 = -1

// keyRequest rejects a key that JSON cannot carry, and otherwise calls cacheRequest.
func keyRequest[A wire.Message](ctx context.Context, c *Cache, key string, m wire.Message) (a A, err error) {
	if !utf8.ValidString(key) {
		return a, errInvalidKey
	}
	switch m.(type) {
	case *wire.CacheGet, *wire.CounterGet:
		return cacheRequest[A](ctx, c, key, true, m)
	}
	return cacheRequest[A](ctx, c, key, false, m)
}

// Get returns the value of key, or ErrCacheMiss.
func (c *Cache) Get(ctx context.Context, key string) ([]byte, error) {
	value, _, err := c.GetVersioned(ctx, key)
	return value, err
}

// GetVersioned is like Get, and also returns the version to pass to PutIf or DeleteIf. After a miss it is NoVersion.
func (c *Cache) GetVersioned(ctx context.Context, key string) (value []byte, version int64, err error) {
	a, err := keyRequest[*wire.CacheValue](ctx, c, key,
		&wire.CacheGet{CacheScope: c.scope, Key: key, RequestID: wire.Some(c.c.requestID())})
	switch {
	case err != nil:
		return nil, NoVersion, err
	case a.Value == nil:
		return nil, NoVersion, ErrCacheMiss
	}
	return a.Value, optionalOffset(a.Version), nil
}

// Put replaces the value and TTL of key. A ttl of 0 means no expiry.
func (c *Cache) Put(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	_, err := keyRequest[*wire.CacheOK](ctx, c, key, &wire.CachePut{
		CacheScope: c.scope, Key: key, Value: value, TTLMillis: ttlMillis(ttl), RequestID: wire.Some(c.c.requestID()),
	})
	return err
}

// PutIf is like Put, but applies only if key has the given version, or does not exist if version is NoVersion. It
// returns the key's version after the call. A failed condition is not an error.
func (c *Cache) PutIf(
	ctx context.Context, key string, value []byte, ttl time.Duration, version int64,
) (applied bool, current int64, err error) {
	a, err := keyRequest[*wire.CacheConditionResult](ctx, c, key, &wire.CachePutIf{
		CacheScope: c.scope, Key: key, Value: value, TTLMillis: ttlMillis(ttl), RequestID: c.c.requestID(),
		Condition: wire.Condition{Absent: version == NoVersion, Version: uint64(version)},
	})
	if err != nil {
		return false, NoVersion, err
	}
	return a.Applied, optionalOffset(a.Version), nil
}

// Delete removes key and returns its value, or nil if it did not exist.
func (c *Cache) Delete(ctx context.Context, key string) ([]byte, error) {
	a, err := keyRequest[*wire.CacheValue](ctx, c, key,
		&wire.CacheDelete{CacheScope: c.scope, Key: key, RequestID: wire.Some(c.c.requestID())})
	if err != nil {
		return nil, err
	}
	return a.Value, nil
}

// DeleteIf removes key if it has the given version, and reports whether it did.
func (c *Cache) DeleteIf(ctx context.Context, key string, version int64) (bool, error) {
	a, err := keyRequest[*wire.CacheConditionResult](ctx, c, key,
		&wire.CacheDeleteIf{CacheScope: c.scope, Key: key, Version: uint64(version), RequestID: c.c.requestID()})
	return err == nil && a.Applied, err
}

// Add adds delta to a counter and returns the sum. Counters start at 0 and are independent of values with the same
// key. Repeating a call after ErrOutcomeUnknown may count delta twice.
func (c *Cache) Add(ctx context.Context, key string, delta int64) (int64, error) {
	return c.counter(ctx, key, &wire.CounterAdd{CacheScope: c.scope, Key: key, Delta: delta, RequestID: c.c.requestID()})
}

// Counter returns the sum of a counter, or ErrCacheMiss if it was never added to.
func (c *Cache) Counter(ctx context.Context, key string) (int64, error) {
	return c.counter(ctx, key, &wire.CounterGet{CacheScope: c.scope, Key: key, RequestID: c.c.requestID()})
}

func (c *Cache) counter(ctx context.Context, key string, m wire.Message) (int64, error) {
	a, err := keyRequest[*wire.CounterValue](ctx, c, key, m)
	switch {
	case err != nil:
		return 0, err
	case !a.Value.Set:
		return 0, ErrCacheMiss
	}
	return a.Value.Value, nil
}

// Shards returns the number of shards in the cache. Unlike the other methods, it returns ErrNotFound immediately
// instead of waiting for an unknown cache to appear.
func (c *Cache) Shards(ctx context.Context) (int, error) {
	a, err := cacheRequest[*wire.CacheShardsView](ctx, c, "", true,
		&wire.CacheShards{CacheScope: c.scope, RequestID: c.c.requestID()})
	switch {
	case err != nil:
		return 0, err
	case a.Shards == 0:
		return 0, &Error{Code: CodeNotFound, Class: ClassFatal, Message: "no cache " + c.scope.Cache}
	}
	return int(a.Shards), nil
}

// ttlMillis rounds ttl up to milliseconds. A negative TTL becomes 0, which the server rejects.
func ttlMillis(ttl time.Duration) wire.Opt[uint64] {
	if ttl <= 0 {
		return wire.Opt[uint64]{Set: ttl < 0}
	}
	return wire.Some(uint64((ttl-1)/time.Millisecond + 1))
}
