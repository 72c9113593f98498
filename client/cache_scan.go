package client

import (
	"context"
	"iter"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/readahead"
)

// These limit the memory of a scan. A server returns at most wire.MaxTransactionBytes for one transaction. A shard's
// first page needs one, and a later page at most four.
const (
	// maxShardsAhead limits the shards whose first pages are read while the caller is busy with an earlier shard.
	maxShardsAhead = 16
	// largeValuesPerRead limits the values that are read at once if they do not fit in a transaction.
	largeValuesPerRead = 64
)

// ScanOptions configures Cache.Scan.
type ScanOptions struct {
	Counters bool // scan the counters instead of the values
	KeysOnly bool // set only Key and Exists
}

// Scan iterates over the entries whose keys start with prefix, shard by shard and in byte order within each. It is not
// a snapshot: a key that exists throughout is returned exactly once, and any other at most once. It reads ahead, so an
// entry may not reflect a change that was made during the scan. An error ends it.
func (c *Cache) Scan(ctx context.Context, prefix string, o ScanOptions) iter.Seq2[CacheEntry, error] {
	return func(yield func(CacheEntry, error) bool) {
		s := &cacheScan{cache: c, prefix: prefix, keysOnly: o.KeysOnly, op: wire.OpScan, read: OpGet, yield: yield}
		if o.Counters {
			s.op, s.read = wire.OpCounterScan, OpCounter
		}
		err := s.run(ctx)
		if isNoShard(err) {
			err = errCacheResized(c.scope)
		}
		if err != nil {
			yield(CacheEntry{}, cacheAccess(permissionCacheRead, c.scope).explain(err))
		}
	}
}

// cacheScan is one iteration of Cache.Scan.
type cacheScan struct {
	cache    *Cache
	prefix   string
	keysOnly bool
	op       wire.CacheOp
	read     func(key string) CacheOp
	yield    func(CacheEntry, error) bool
}

// scanPage is a run of keys in one shard.
type scanPage struct {
	shard  int
	chunks []scanChunk
	next   string // the first key of the next page, or empty after the shard's last one
}

// scanChunk holds the keys for one transaction.
type scanChunk struct {
	keys    []string
	entries []CacheEntry // nil if the values did not fit
}

func (s *cacheScan) run(ctx context.Context) error {
	shards, err := s.cache.Shards(ctx)
	if err != nil {
		return err
	}
	readFirst := func(ctx context.Context, shard int) (scanPage, error) { return s.readPage(ctx, shard, "") }
	for page, err := range readahead.Each(ctx, shards, maxShardsAhead, readFirst) {
		if err != nil {
			return err
		}
		if more, err := s.yieldShard(ctx, page); !more {
			return err
		}
	}
	return nil
}

// yieldShard yields a shard's entries, given its first page. It reports whether the scan continues.
func (s *cacheScan) yieldShard(ctx context.Context, page scanPage) (more bool, err error) {
	for {
		for _, chunk := range page.chunks {
			if more, err := s.yieldChunk(ctx, chunk); !more {
				return false, err
			}
		}
		if page.next == "" {
			return true, nil
		}
		if page, err = s.readPage(ctx, page.shard, page.next); err != nil {
			return false, err
		}
	}
}

func (s *cacheScan) yieldChunk(ctx context.Context, chunk scanChunk) (more bool, err error) {
	if ctx.Err() != nil { // pages that were read ahead must not delay a cancellation
		return false, context.Cause(ctx)
	}
	if chunk.entries != nil {
		return s.yieldExisting(chunk.entries), nil
	}
	for keys := range slices.Chunk(chunk.keys, largeValuesPerRead) {
		entries, err := s.cache.readMany(ctx, keys, s.read)
		if err != nil || !s.yieldExisting(entries) {
			return false, err
		}
	}
	return true, nil
}

func (s *cacheScan) yieldExisting(entries []CacheEntry) (more bool) {
	for _, e := range entries {
		if e.Exists && !s.yield(e, nil) {
			return false
		}
	}
	return true
}

// readPage lists the keys of a shard from start on, and reads those of their values that are small. It may be called
// concurrently.
func (s *cacheScan) readPage(ctx context.Context, shard int, start string) (scanPage, error) {
	m := wire.CacheCall{CacheStep: wire.CacheStep{Op: s.op, Key: s.prefix}, Shard: uint32(shard), Start: start}
	if start == "" && !s.keysOnly {
		m.Limit = wire.MaxCacheSteps
	}
	res, err := s.cache.call(ctx, &m, true)
	if err != nil {
		return scanPage{}, err
	}
	page := scanPage{shard: shard, next: res.Next}
	for keys := range slices.Chunk(res.Keys, wire.MaxCacheSteps) {
		page.chunks = append(page.chunks, scanChunk{keys: keys})
	}
	var reads errgroup.Group
	for i := range page.chunks {
		chunk := &page.chunks[i]
		if s.keysOnly {
			for _, key := range chunk.keys {
				chunk.entries = append(chunk.entries, CacheEntry{Key: key, Exists: true})
			}
			continue
		}
		reads.Go(func() (err error) {
			chunk.entries, err = s.cache.readTogether(ctx, chunk.keys, s.read)
			return err
		})
	}
	return page, reads.Wait()
}
