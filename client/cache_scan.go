package client

import (
	"context"
	"errors"
	"iter"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/felixproto/wire"
)

// GetMany returns one entry for each key, in the same order. The keys may be in any shards, which it reads
// concurrently. Use Transact to read keys at the same instant.
func (c *Cache) GetMany(ctx context.Context, keys ...string) ([]CacheEntry, error) {
	return c.readMany(ctx, keys, OpGet)
}

func (c *Cache) readMany(ctx context.Context, keys []string, read func(key string) CacheOp) ([]CacheEntry, error) {
	const maxConcurrentReads = 16
	entries, byShard, r := make([]CacheEntry, len(keys)), map[uint32][]*CacheEntry{}, c.route(ctx)
	for i, key := range keys {
		shard := r.shardOf([]byte(key))
		entries[i].Key, byShard[shard] = key, append(byShard[shard], &entries[i])
	}
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(maxConcurrentReads)
	for _, group := range byShard {
		for chunk := range slices.Chunk(group, wire.MaxCacheSteps) {
			reads.Go(func() error { return c.fill(ctx, chunk, read) })
		}
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	return entries, nil
}

// fill reads entries that are probably in one shard.
func (c *Cache) fill(ctx context.Context, entries []*CacheEntry, read func(key string) CacheOp) (err error) {
	if len(entries) == 1 {
		*entries[0], _, err = c.do(ctx, read(entries[0].Key))
		return err
	}
	ops := make([]CacheOp, len(entries))
	for i, e := range entries {
		ops[i] = read(e.Key)
	}
	res, err := c.Transact(ctx, ops...)
	if e, ok := errors.AsType[*Error](err); ok && e.Code == CodeInvalidRequest {
		// The values are too large for one response, or the route is out of date.
		if err := c.fill(ctx, entries[:len(entries)/2], read); err != nil {
			return err
		}
		return c.fill(ctx, entries[len(entries)/2:], read)
	}
	for i, e := range res.Entries {
		*entries[i] = e
	}
	return err
}

// ScanOptions configures Cache.Scan.
type ScanOptions struct {
	Counters bool // scan the counters instead of the values
	KeysOnly bool // set only Key and Exists
}

// Scan iterates over the entries whose keys start with prefix, shard by shard and in byte order within each. It is not
// a snapshot: a key that exists throughout is returned exactly once, and any other at most once. An error ends it.
func (c *Cache) Scan(ctx context.Context, prefix string, o ScanOptions) iter.Seq2[CacheEntry, error] {
	return func(yield func(CacheEntry, error) bool) {
		m := wire.CacheCall{CacheStep: wire.CacheStep{Key: prefix}}
		shards, err := c.Shards(ctx)
		for err == nil && int(m.Shard) < shards {
			var page []CacheEntry
			page, err = c.scanPage(ctx, &m, o)
			for _, e := range page {
				if e.Exists && !yield(e, nil) {
					return
				}
			}
		}
		if isNoShard(err) {
			err = errCacheResized(c.scope)
		}
		if err != nil {
			yield(CacheEntry{}, cacheAccess(permissionCacheRead, c.scope).explain(err))
		}
	}
}

// scanPage reads the page that m starts, and advances m to the next one.
func (c *Cache) scanPage(ctx context.Context, m *wire.CacheCall, o ScanOptions) ([]CacheEntry, error) {
	const valuesPerPage = 64 // limits the memory for large values
	read := OpGet
	m.Op = wire.OpScan
	if o.Counters {
		m.Op, read = wire.OpCounterScan, OpCounter
	} else if !o.KeysOnly {
		m.Limit = valuesPerPage
	}
	res, err := c.call(ctx, m, true)
	if err != nil {
		return nil, err
	}
	if m.Start = res.Next; m.Start == "" {
		m.Shard++
	}
	if !o.KeysOnly {
		return c.readMany(ctx, res.Keys, read)
	}
	page := make([]CacheEntry, len(res.Keys))
	for i, key := range res.Keys {
		page[i] = CacheEntry{Key: key, Exists: true}
	}
	return page, nil
}
