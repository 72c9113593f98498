package broker

import (
	"context"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/internal/sorted"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// minCachedBatchBytes is the size from which an uncompressed batch is worth caching.
	minCachedBatchBytes = 16 << 10
	// batchEntryBytes estimates the memory of a batchEntry without its records.
	batchEntryBytes = 512
	// defaultBatchCacheBytes limits the cache of a broker without a memory budget.
	defaultBatchCacheBytes = 64 << 20
	// An entry expires when it has not been used for one to two times batchExpiryInterval.
	batchExpiryInterval = 30 * time.Second
)

// ReadRecords is like Read with firstWhole, for a caller that needs the records from an offset on. If the batch at from
// is in the node's cache of decoded batches, the result is only that batch, and decoded is not nil. Pass it to
// recordbatch.NewRecordReaderAt. Only ReadCommitted uses the cache.
func (v Reader) ReadRecords(
	ctx context.Context, from ids.Offset, maxBytes int,
) (_ []Chunk, decoded *recordbatch.Decoded, _ error) {
	// Other readers also see the records of open and aborted transactions, which must not reach those that do not.
	// What a ReadCommitted reader has seen is final: no later marker can abort it.
	if v.Isolation != ReadCommitted || v.log == nil {
		chunks, _, err := v.Read(ctx, from, maxBytes, true, nil)
		return chunks, nil, err
	}
	c := v.b.batches
	e, cached := c.lookUp(v.Shard, from)
	if cached.decoded != nil {
		if v.isCurrent(e, cached.version, from) && ctx.Err() == nil {
			return []Chunk{{Data: cached.decoded.Batch()}}, cached.decoded, nil
		}
		e = nil // the read below reports any error
	}
	var version log.Version
	if e != nil {
		version = v.log.VersionAt(from) // before the read, so that a compaction during it invalidates the result
	}
	chunks, _, err := v.Read(ctx, from, maxBytes, true, nil)
	if err != nil || len(chunks) == 0 {
		return chunks, nil, err
	}
	h, batch, _, err := recordbatch.Next(chunks[0].Data)
	switch {
	case err != nil || !isWorthCaching(&h, from):
	case e == nil || e.base != ids.Offset(h.BaseOffset) || e.end != ids.Offset(h.NextOffset()):
		c.addCandidate(v.Shard, &h)
	default:
		if decoded = c.decode(e, &h, batch, version); decoded != nil {
			releaseChunks(chunks)
			chunks = append(chunks[:0], Chunk{Data: decoded.Batch()})
		}
	}
	return chunks, decoded, nil //nolint:nilerr // the caller parses the batch, and reports any damage
}

// isCurrent reports whether a read of the log at from would return the batch of e, which was read at version.
func (s *Shard) isCurrent(e *batchEntry, version log.Version, from ids.Offset) bool {
	b := s.Bounds()
	switch {
	case from < b.Start:
		// Retention or DeleteRecords has passed the offset, which can happen in the middle of a batch.
		return false
	case e.end > b.LastStable:
		// A failed sync has hidden committed records.
		return false
	case !s.log.HasVersion(from, version):
		// Compaction may have removed records from the batch.
		return false
	}
	// Offsets are reused only after a truncation or in a new topic. Both end the term, and the next one has a new Shard.
	return s.term.Ended() == nil
}

// isWorthCaching reports whether a read at from has to pass over costly records of a batch. It is false for a reader
// that takes whole batches.
func isWorthCaching(h *recordbatch.Header, from ids.Offset) bool {
	costly := h.Codec() != recordbatch.CodecNone || h.Size() >= minCachedBatchBytes
	return costly && from > ids.Offset(h.BaseOffset)
}

// batchCache is the node's LRU cache of decoded batches. Without it, each worker that takes a job from a large batch
// would read, decompress and parse that batch from its start.
//
// The first read in the middle of a batch only makes it a candidate, and the second decodes it. A lookup of one record
// or a page that ends within a batch therefore copies nothing. A candidate evicts only entries that have not been used
// since its own previous read, so that more active batches than fit do not keep replacing each other.
type batchCache struct {
	memory *budget.Budget

	mu     sync.Mutex                                     // a leaf lock
	shards map[*Shard]sorted.Map[ids.Offset, *batchEntry] // by end offset
	lru    list.List[batchEntry]                          // the least recently used is first
}

type batchState uint8

const (
	batchCandidate batchState = iota
	batchDecoding
	batchDecoded
	batchUndecodable // damaged or too large, so readers stream it
)

// batchEntry is the batch with the offsets [base, end) of a shard.
type batchEntry struct {
	shard     *Shard
	base, end ids.Offset

	// Guarded by batchCache.mu.
	cachedBatch
	state batchState
	idle  bool // not used since the last call of expire
	node  list.Node[batchEntry]
}

type cachedBatch struct {
	decoded *recordbatch.Decoded // nil unless the state is batchDecoded
	version log.Version
}

func newBatchCache(node *budget.Node) *batchCache {
	share := node.ShareOr(budget.DecodedBatches, defaultBatchCacheBytes)
	// A batch stays for a while after its last job. Without a fixed limit, such batches would displace other caches.
	c := &batchCache{memory: share.Child(share.Guarantee()), shards: map[*Shard]sorted.Map[ids.Offset, *batchEntry]{}}
	c.memory.OnPressure(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.evictLocked(0, nil)
	})
	return c
}

// lookUp returns the entry that contains offset, or nil.
func (c *batchCache) lookUp(s *Shard, offset ids.Offset) (found *batchEntry, _ cachedBatch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if entries := c.shards[s]; entries != nil {
		entries.Ascend(offset+1, func(_ ids.Offset, e *batchEntry) bool {
			found = e
			return false
		})
	}
	if found == nil || offset < found.base {
		return nil, cachedBatch{}
	}
	// A candidate keeps its place until decode has compared it with the other entries.
	if found.state != batchCandidate {
		c.touchLocked(found)
	}
	return found, found.cachedBatch
}

func (c *batchCache) touchLocked(e *batchEntry) {
	e.idle = false
	c.lru.MoveToBack(&e.node)
}

// addCandidate replaces any entry for the batch with header h.
func (c *batchCache) addCandidate(s *Shard, h *recordbatch.Header) {
	e := &batchEntry{shard: s, base: ids.Offset(h.BaseOffset), end: ids.Offset(h.NextOffset())}
	c.mu.Lock()
	defer c.mu.Unlock()
	if entries := c.shards[s]; entries != nil {
		if old, ok := entries.Get(e.end); ok {
			c.removeLocked(old)
		}
	}
	if !c.evictLocked(batchEntryBytes, nil) {
		return
	}
	c.memory.Charge(batchEntryBytes)
	if c.shards[s] == nil {
		c.shards[s] = sorted.NewMap[ids.Offset, *batchEntry]()
	}
	c.shards[s].Set(e.end, e)
	c.lru.PushBack(e, &e.node)
}

// decode caches the batch of a candidate. It returns nil if the caller must stream the batch instead.
func (c *batchCache) decode(
	e *batchEntry, h *recordbatch.Header, batch []byte, version log.Version,
) *recordbatch.Decoded {
	// The hint is the limit for decoding, so a batch that understates its size cannot exceed the reservation.
	maxBytes, scratchBytes := len(batch), 0
	if h.Codec() != recordbatch.CodecNone {
		hint := recordbatch.DecodedSizeHint(h.Codec(), batch[recordbatch.HeaderSize:])
		maxBytes = int(min(hint, recordbatch.DefaultMaxDecodedBytes))
		scratchBytes = maxBytes // the records are copied out of the decompressor's buffer
	}
	reserved := int64(recordbatch.DecodedBytes(h, maxBytes))
	if !c.startDecoding(e, reserved) {
		return nil
	}
	c.memory.Charge(int64(scratchBytes))
	decoded, _ := recordbatch.Decode(batch, maxBytes) // a reader gets the records before any damage, and then the error
	c.memory.Release(int64(scratchBytes))
	c.finishDecoding(e, reserved, cachedBatch{decoded, version})
	return decoded
}

// finishDecoding replaces the reservation of e by the result.
func (c *batchCache) finishDecoding(e *batchEntry, reserved int64, result cachedBatch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory.Release(reserved)
	switch {
	case result.decoded == nil:
		e.state = batchUndecodable
	case e.node.Linked(): // otherwise it was evicted meanwhile, and nothing would release the charge
		e.state, e.cachedBatch = batchDecoded, result
		c.memory.Charge(int64(result.decoded.Bytes()))
	}
}

// startDecoding reserves memory for e, unless it is no longer a candidate or does not fit.
func (c *batchCache) startDecoding(e *batchEntry, bytes int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.state != batchCandidate || !e.node.Linked() {
		return false
	}
	// A batch that can never fit must not empty the cache.
	fits := bytes < c.memory.Limit() && c.evictLocked(bytes, e)
	c.touchLocked(e)
	if fits {
		e.state = batchDecoding
		c.memory.Charge(bytes)
	}
	return fits
}

// evictLocked evicts entries until bytes are available, and reports whether they are. It stops at the entry keep.
func (c *batchCache) evictLocked(bytes int64, keep *batchEntry) bool {
	for c.memory.Available() < bytes {
		e := c.lru.Front()
		if e == keep { // with a nil keep, the cache is empty
			return false
		}
		c.removeLocked(e)
	}
	return true
}

// removeLocked evicts e. Readers may still use its records, because their memory is never reused.
func (c *batchCache) removeLocked(e *batchEntry) {
	c.lru.Remove(&e.node)
	entries := c.shards[e.shard]
	entries.Delete(e.end)
	if entries.Len() == 0 {
		delete(c.shards, e.shard)
	}
	c.memory.Release(batchEntryBytes)
	if e.decoded != nil {
		c.memory.Release(int64(e.decoded.Bytes()))
	}
}

// expire evicts the entries that have not been used since the previous call. That includes those of ended terms.
func (c *batchCache) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for e := range c.lru.All() {
		if e.idle {
			c.removeLocked(e)
		}
		e.idle = true
	}
}
