package log

import (
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// TimeOffset identifies the record found by a timestamp lookup.
type TimeOffset struct {
	Offset    ids.Offset
	Timestamp int64 // milliseconds
	Epoch     ids.LeaderEpoch
}

// OffsetForTime returns the first record below limit with a timestamp >= ts (Unix milliseconds). ok is false if there
// is none. Timestamps need not be monotonic. It may decompress batches.
func (l *Log) OffsetForTime(ts int64, limit ids.Offset) (found TimeOffset, ok bool, err error) {
	err = l.retryOnViewChange(func(v *view, start ids.Offset) (err error) {
		found, ok, err = l.offsetForTime(v, ts, start, min(limit, ids.Offset(l.end.Load())))
		return err
	})
	return found, ok, err
}

// MaxTimestamp returns the record below limit with the largest timestamp, the earliest of several; ok is false if there
// is none or no record has a timestamp.
func (l *Log) MaxTimestamp(limit ids.Offset) (found TimeOffset, ok bool, err error) {
	err = l.retryOnViewChange(func(v *view, start ids.Offset) error {
		limit := min(limit, ids.Offset(l.end.Load()))
		ok = false
		// A segment's max timestamp may come from a batch that compaction emptied. Then scan the batch headers.
		for _, scanCompacted := range []bool{false, true} {
			largest, err := l.maxTimestamp(v, start, limit, scanCompacted)
			if err != nil || largest < 0 {
				return err
			}
			if found, ok, err = l.offsetForTime(v, largest, start, limit); ok || err != nil {
				return err
			}
		}
		return nil
	})
	return found, ok, err
}

// retryOnViewChange calls lookup with the current segments, and retries if it fails after retention or compaction
// changed them.
func (l *Log) retryOnViewChange(lookup func(v *view, start ids.Offset) error) error {
	for attempt := 1; ; attempt++ {
		v, start := l.view.Load(), ids.Offset(l.start.Load())
		err := lookup(v, start)
		if err == nil {
			return nil
		}
		if now := l.view.Load(); attempt == readAttempts || now == v || slices.Equal(now.segments, v.segments) {
			return l.readError(start, err)
		}
	}
}

func (l *Log) offsetForTime(v *view, ts int64, start, limit ids.Offset) (found TimeOffset, ok bool, err error) {
	for i := v.find(start); i < len(v.segments) && v.segments[i].base < limit; i++ {
		s := v.segments[i]
		if s.maxTimestamp.Load() < ts {
			continue
		}
		from, err := l.blockForTime(s, ts, start)
		if err != nil {
			return TimeOffset{}, false, err
		}
		err = l.walkBatches(v, s, from, limit, func(h *recordbatch.Header, batch []byte) (more bool, err error) {
			if h.MaxTimestamp < ts {
				return true, nil
			}
			EachTimestamp(h, batch, start, l.shared.MaxDecodedBytes, func(off, stamp int64) bool {
				if ok = stamp >= ts; ok {
					found = TimeOffset{ids.Offset(off), stamp, ids.LeaderEpoch(h.LeaderEpoch)}
				}
				return !ok
			})
			return !ok, nil
		})
		if err != nil || ok {
			return found, ok, err
		}
	}
	return TimeOffset{}, false, nil
}

// maxTimestamp returns the largest timestamp in the offsets [start, limit), or a negative value if there is none. If
// scanCompacted is set, it reads compacted segments instead of using their recorded maximum, whose record may be
// gone.
func (l *Log) maxTimestamp(v *view, start, limit ids.Offset, scanCompacted bool) (int64, error) {
	largest := int64(noTimestamp)
	for i := v.find(start); i < len(v.segments) && v.segments[i].base < limit; i++ {
		s := v.segments[i]
		if s.base >= start && s.endOffset() <= limit && !(scanCompacted && s.compacted) {
			largest = max(largest, s.maxTimestamp.Load())
			continue
		}
		err := l.walkBatches(v, s, max(start, s.base), limit, func(h *recordbatch.Header, batch []byte) (bool, error) {
			if h.RecordCount == 0 {
				return true, nil
			}
			if h.BaseOffset >= int64(start) {
				largest = max(largest, h.MaxTimestamp)
				return true, nil
			}
			EachTimestamp(h, batch, start, l.shared.MaxDecodedBytes, func(_, stamp int64) bool { // the batch straddles start
				largest = max(largest, stamp)
				return true
			})
			return true, nil
		})
		if err != nil {
			return 0, err
		}
	}
	return largest, nil
}

// blockForTime returns the offset in s at which a search for timestamp ts should begin. The index stores a running
// maximum, so binary search works even if timestamps are not monotonic.
func (l *Log) blockForTime(s *segment, ts int64, start ids.Offset) (ids.Offset, error) {
	_, list, err := l.checkpoints.entriesFrom(s, start)
	if err != nil {
		return 0, err
	}
	if i := floorTime(list, ts); i >= 0 {
		return max(start, s.base+ids.Offset(list[i].rel)), nil
	}
	return max(start, s.base), nil
}

// walkBatches visits the verified batches of a segment that lie in [from, limit), until visit returns false.
func (l *Log) walkBatches(
	v *view, s *segment, from, limit ids.Offset, visit func(*recordbatch.Header, []byte) (bool, error),
) error {
	limit = min(limit, s.endOffset())
	for from < limit {
		b, err := l.readBlocks(s, from, limit, maxReadBytes)
		if err != nil || b.empty() {
			return err
		}
		next, more, err := l.walkBlocks(&batchIterator{
			blockRange: b, epochs: v.epochs, order: b.newOrderChecker(s),
		}, from, limit, visit)
		b.ref.Release()
		if err != nil || !more {
			return err
		}
		if next <= from {
			return nil
		}
		from = next
	}
	return nil
}

// walkBlocks verifies and visits the batches of w that end after from and at or before limit. If it exhausts w, more
// is true and next is the offset at which to continue.
func (l *Log) walkBlocks(
	w *batchIterator, from, limit ids.Offset, visit func(*recordbatch.Header, []byte) (bool, error),
) (next ids.Offset, more bool, err error) {
	for w.next() {
		if ids.Offset(w.h.NextOffset()) <= from {
			continue
		}
		if ids.Offset(w.h.NextOffset()) > limit {
			return from, false, nil
		}
		if err := w.checkCRC(); err != nil {
			return from, false, err
		}
		if more, err := visit(&w.h, w.batch); err != nil || !more {
			return from, false, err
		}
	}
	return w.end, true, w.err
}

// EachTimestamp calls visit with the offset and timestamp of each record in batch at or after start, until visit
// returns false. A batch that cannot be decoded counts as one record with its first offset and max timestamp, so a
// consumer that seeks to the result skips nothing.
func EachTimestamp(
	h *recordbatch.Header, batch []byte, start ids.Offset, maxDecodedBytes int, visit func(off, stamp int64) bool,
) {
	it, err := recordbatch.NewRecordReader(batch, maxDecodedBytes)
	if err == nil {
		defer it.Close()
	}
	for err == nil && it.Next() {
		if r := &it.Record; r.Offset >= int64(start) && !visit(r.Offset, r.Timestamp) {
			return
		}
	}
	if err != nil || it.Err() != nil {
		visit(max(h.BaseOffset, int64(start)), h.MaxTimestamp)
	}
}
