package log

import (
	"errors"
	"io/fs"
	"os"
	"sync"
	"weak"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// minIndexCacheBytes is the least limit of the indexCache. A small memory budget still evicts earlier.
const minIndexCacheBytes = 32 << 20

// minSweepItems is how many items the indexCache accepts before it first looks for those of deleted segments.
const minSweepItems = 256

// indexCache limits the memory used by index entries that are also in files, evicting in FIFO order. An evicted index
// stays valid for readers that are using it.
type indexCache struct {
	memory *budget.Budget // may be nil
	limit  int64          // bytes; at least minIndexCacheBytes apply

	mu    sync.Mutex
	used  int64
	order deque[cachedIndex]
	swept int // the length of order after the last sweep
}

// cachedIndex is the whole index of a sealed segment, or some stored entries of another index.
type cachedIndex struct {
	sealed weak.Pointer[segment] // so that a segment is freed however its log gets rid of it
	partOf *index                // charges the budget itself
	bytes  int64
}

// add installs x as the index of s and tracks it, unless s already has one.
func (c *indexCache) add(s *segment, x *index) {
	if s.idx.CompareAndSwap(nil, x) {
		c.track(s)
	}
}

// track makes the in-memory index of s evictable and evicts older indexes if the cache is full. The index file must
// already be written.
func (c *indexCache) track(s *segment) {
	x := s.idx.Load()
	if x == nil {
		return
	}
	c.memory.Charge(x.memory())
	c.push(cachedIndex{sealed: weak.Make(s), bytes: x.memory()})
}

// trackStored is like track for n more entries of x that are both in memory and in its entries file.
func (c *indexCache) trackStored(x *index, n int) {
	c.push(cachedIndex{partOf: x, bytes: int64(n) * entryMemory})
}

func (c *indexCache) push(item cachedIndex) {
	c.mu.Lock()
	c.order.push(item)
	c.used += item.bytes
	if c.order.len() > 2*c.swept+minSweepItems {
		c.sweepLocked()
	}
	c.mu.Unlock()
	c.reclaim()
}

// sweepLocked removes the items whose segments have been freed.
func (c *indexCache) sweepLocked() {
	for range c.order.len() {
		if item := c.order.pop(); item.partOf == nil && item.sealed.Value() == nil {
			c.evictLocked(item)
		} else {
			c.order.push(item)
		}
	}
	c.swept = c.order.len()
}

func (c *indexCache) evictLocked(item cachedIndex) {
	c.used -= item.bytes
	if item.partOf != nil {
		item.partOf.evictStored()
		return
	}
	if s := item.sealed.Value(); s != nil {
		s.idx.Store(nil)
	}
	c.memory.Release(item.bytes)
}

// reclaim evicts indexes until the cache is within its limits. It keeps the newest one.
func (c *indexCache) reclaim() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.order.len() > 1 && c.isFullLocked() {
		c.evictLocked(c.order.pop())
	}
}

func (c *indexCache) isFullLocked() bool {
	overBudget := c.memory != nil && c.memory.Available() < 0
	return overBudget || c.used > max(c.limit, minIndexCacheBytes)
}

// indexOf returns the index of a segment, loading or rebuilding it if it is not in memory. It may omit entries.
func (l *Log) indexOf(s *segment) (*index, error) {
	x, err := l.loadIndex(s)
	if !errors.Is(err, errIndex) && !errors.Is(err, fs.ErrNotExist) && !isEOF(err) {
		return x, err
	}
	fresh, err := l.rebuildIndex(s, s.size.Load(), s.endOffset())
	if err != nil {
		return nil, err
	}
	if err := l.writeIndex(fresh, l.view.Load().epochs); err != nil {
		l.logger().Warn("failed to write rebuilt index", zap.Int64("segment", int64(s.base)), zap.Error(err))
	}
	x = fresh.idx.Load()
	l.shared.indexes.add(s, x)
	return x, nil
}

// loadIndex is like indexOf, but fails if the index file is unusable.
func (l *Log) loadIndex(s *segment) (*index, error) {
	if x := s.idx.Load(); x != nil {
		return x, nil
	}
	head, x, err := readIndexFile(l.shared.FS, offsetName(l.dir, s.base, indexSuffix))
	if err == nil && (head.identity != s.identity || head.fileBytes != s.size.Load() || head.end != s.endOffset()) {
		err = errIndex
	}
	if err != nil {
		return nil, err
	}
	l.shared.indexes.add(s, x)
	return x, nil
}

// rebuildIndex scans the first size bytes of s, which end at offset end, and returns a segment that has their index.
func (l *Log) rebuildIndex(s *segment, size int64, end ids.Offset) (*segment, error) {
	f, err := l.shared.FS.OpenFile(offsetName(l.dir, s.base, segmentSuffix), os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	v := l.view.Load()
	c := orderChecker{next: s.base, epoch: ids.NoEpoch, allowGaps: s.compacted}
	fresh := newSegment(s.base)
	fresh.identity = s.identity
	fresh.idx.Store(newIndex())
	l.mu.Lock()
	interval := int64(l.cfg.IndexIntervalBytes)
	l.mu.Unlock()
	good, bad, err := scanFile(f, size, &c, func(pos int64, h *recordbatch.Header, batch []byte) error {
		if e := v.epochs.at(ids.Offset(h.BaseOffset)); e != ids.NoEpoch && e != ids.LeaderEpoch(h.LeaderEpoch) {
			return l.corruptionAt(s, pos, "%v", errEpochMismatch)
		}
		fresh.addBatch(pos, h, batch, interval)
		return nil
	})
	if isEOF(err) {
		return nil, l.corruptionAt(s, good, "unexpected end of file")
	}
	if err != nil {
		return nil, err
	}
	if bad != nil {
		return nil, l.corruptionAt(s, bad.suspect, "%v", bad.reason)
	}
	if fresh.endOffset() > end || !s.compacted && fresh.endOffset() != end {
		return nil, l.corruptionAt(s, good, "segment ends at offset %d instead of %d", fresh.endOffset(), end)
	}
	l.shared.Metrics.IndexRebuilt.Inc()
	fresh.setEnd(end)
	return fresh, nil
}
