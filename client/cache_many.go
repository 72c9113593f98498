package client

import (
	"context"
	"errors"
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
	keys := make([]string, len(entries))
	for i, e := range entries {
		keys[i] = e.Key
	}
	found, err := c.readTogether(ctx, keys, read)
	if found == nil && err == nil {
		if err := c.fill(ctx, entries[:len(entries)/2], read); err != nil {
			return err
		}
		return c.fill(ctx, entries[len(entries)/2:], read)
	}
	for i, e := range found {
		*entries[i] = e
	}
	return err
}

// readTogether reads keys in one transaction. It returns no entries and no error if the values are too large for one
// response, or if the keys are in several shards because the route is out of date.
func (c *Cache) readTogether(ctx context.Context, keys []string, read func(key string) CacheOp) ([]CacheEntry, error) {
	ops := make([]CacheOp, len(keys))
	for i, key := range keys {
		ops[i] = read(key)
	}
	res, err := c.Transact(ctx, ops...)
	if e, ok := errors.AsType[*Error](err); ok && e.Code == CodeInvalidRequest {
		return nil, nil
	}
	return res.Entries, err
}
