package log

import (
	"errors"
	"io/fs"
	"os"
	"sync"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// maxIndexMemory limits the memory used by cached indexes of sealed segments.
const maxIndexMemory = 32 << 20

// indexCache limits the memory used by the indexes of sealed segments, evicting in FIFO order. An evicted index stays
// valid for readers that are using it.
type indexCache struct {
	memory *budget.Budget // may be nil

	mu    sync.Mutex
	used  int64
	order deque[*segment]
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
	c.mu.Lock()
	c.order.push(s)
	c.used += x.memory()
	c.memory.Charge(x.memory())
	c.mu.Unlock()
	c.reclaim()
}

// reclaim evicts indexes until the cache is within its limits. It keeps the newest one.
func (c *indexCache) reclaim() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for (c.used > maxIndexMemory || c.memory != nil && c.memory.Available() < 0) && c.order.len() > 1 {
		old := c.order.pop()
		if x := old.idx.Swap(nil); x != nil {
			c.used -= x.memory()
			c.memory.Release(x.memory())
		}
	}
}

// indexOf returns the index of a segment, loading or rebuilding it if it is not in memory.
func (l *Log) indexOf(s *segment) (*index, error) {
	x, err := l.loadIndex(s)
	if !errors.Is(err, errIndex) && !errors.Is(err, fs.ErrNotExist) && !isEOF(err) {
		return x, err
	}
	if x, err = l.rebuildIndex(s); err == nil {
		l.shared.indexes.add(s, x)
	}
	return x, err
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

// rebuildIndex rebuilds a sealed segment's index by scanning its batches, and tries to write it to disk.
func (l *Log) rebuildIndex(s *segment) (*index, error) {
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
	good, bad, err := scanFile(f, s.size.Load(), &c, func(pos int64, h *recordbatch.Header, batch []byte) error {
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
	if fresh.endOffset() > s.endOffset() || !s.compacted && fresh.endOffset() != s.endOffset() {
		return nil, l.corruptionAt(s, good, "segment ends at offset %d instead of %d", fresh.endOffset(), s.endOffset())
	}
	l.shared.Metrics.IndexRebuilt.Inc()
	fresh.setEnd(s.endOffset())
	if err := l.writeIndex(fresh, v.epochs); err != nil {
		l.logger().Warn("failed to write rebuilt index", zap.Int64("segment", int64(s.base)), zap.Error(err))
	}
	return fresh.idx.Load(), nil
}
