package log

import (
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

const (
	// maxReadBytes limits the size of one file read, unless a single index block is larger.
	maxReadBytes = 1 << 20
	// largeReadBytes is the size from which a read may cause a read-ahead and counts toward maxDiskReads.
	largeReadBytes = 128 << 10
	// readAheadFactor is the assumed size of a read-ahead relative to the read that starts it.
	readAheadFactor = 4
	// maxDiskReads limits the large reads of a node that wait for the disk, so that syncs do not queue after the reads
	// of every lagging consumer.
	maxDiskReads = 4
	// readAttempts limits how often a read is attempted when segments change concurrently.
	readAttempts = 8
)

// errSegmentReplaced means that a segment was replaced or removed after the reader loaded its view.
var errSegmentReplaced = errors.New("segment was replaced")

// Read appends complete batches to dst and returns it with the number of bytes added. It starts at the batch that
// contains from, or the next one if compaction removed it, and returns only batches entirely below limit. It adds at
// most maxBytes, except that minOneBatch allows an oversized first batch. It may stop early after the first batch.
// The caller must release the chunks.
//
// Read verifies every batch that comes from a file. It may run concurrently with Append.
//
// It returns an *errcode.RangeError if from is out of range, a *CorruptionError if the first batch is corrupt, or a
// StorageFailed error if I/O fails. On error nothing is added.
func (l *Log) Read(from, limit ids.Offset, maxBytes int, minOneBatch bool, dst []Chunk) ([]Chunk, int, error) {
	return l.read(&reader{from: from, limit: limit, maxBytes: maxBytes, minOneBatch: minOneBatch, dst: dst})
}

// ReadRegions is like Read, but a large read trusts batches that this process recently wrote or verified and that have
// stayed in the page cache. It does not check their CRCs, and may return those below regionLimit as Regions instead of
// copying them. The caller must ensure that the log is never truncated below regionLimit.
func (l *Log) ReadRegions(
	from, limit, regionLimit ids.Offset, maxBytes int, minOneBatch bool, dst []Chunk,
) ([]Chunk, int, error) {
	return l.read(&reader{
		from: from, limit: limit, maxBytes: maxBytes, minOneBatch: minOneBatch, dst: dst,
		trustCache: true, regionLimit: regionLimit,
	})
}

func (l *Log) read(r *reader) ([]Chunk, int, error) {
	from, dst := r.from, r.dst
	if err := l.checkRange(from); err != nil {
		return dst, 0, err
	}
	r.limit = min(r.limit, ids.Offset(l.end.Load()))
	if from >= r.limit {
		return dst, 0, nil
	}
	if out, n, ok := l.shared.Tail.read(l.tail, from, r.limit, r.maxBytes, r.minOneBatch, dst); ok {
		l.shared.Metrics.TailHits.Inc()
		return out, n, nil
	}
	l.shared.Metrics.TailMisses.Inc()
	r.l, r.regionLimit, r.first = l, min(r.regionLimit, r.limit), len(dst)
	err := r.run()
	if err == nil {
		return r.dst, r.total, nil
	}
	r.release()
	return dst, 0, l.readError(from, err)
}

func (l *Log) checkRange(from ids.Offset) error {
	start, end := l.start.Load(), l.end.Load()
	if int64(from) < start || int64(from) > end {
		return &errcode.RangeError{Requested: int64(from), Start: start, End: end}
	}
	return nil
}

// readError converts err to the error that Read returns. It also counts and logs corruption.
func (l *Log) readError(from ids.Offset, err error) error {
	if rerr := l.checkRange(from); rerr != nil {
		return rerr // retention removed the offset during the read
	}
	if d := (*CorruptionError)(nil); errors.As(err, &d) {
		l.noteDamage(d)
		return err
	}
	if v := l.view.Load(); len(v.segments) > 0 && !errors.Is(err, errSegmentReplaced) && !l.isStopped() {
		l.noteUnreadable(v.segments[v.find(from)], err)
	}
	if k := errcode.Of(err); k != errcode.Internal {
		return err
	}
	return errcode.Newf(errcode.StorageFailed, "log %s: read: %w", l.name, err)
}

// reader holds the state of a Read call.
type reader struct {
	l           *Log
	from, limit ids.Offset
	regionLimit ids.Offset // offsets at and after it are copied
	trustCache  bool       // see ReadRegions
	maxBytes    int
	minOneBatch bool
	dst         []Chunk
	first       int // index in dst of the first chunk added
	total       int
	truncateSeq uint32 // Log.truncateSeq at the start of the read
}

func (r *reader) release() {
	for _, c := range r.dst[r.first:] {
		c.Ref.Release()
	}
	clear(r.dst[r.first:])
	r.dst = r.dst[:r.first]
}

// run reads chunks until it reaches the offset or size limit. An error after some data has been read is left for the
// next Read to report. Readers hold no lock, so run retries if compaction or retention removes a segment during the
// read.
func (r *reader) run() error {
	next := r.from
	r.truncateSeq = r.l.truncateSeq.Load()
	for attempt := 0; ; {
		more, err := r.readChunk(&next)
		switch {
		case err == nil && !more:
			return nil
		case err == nil:
		case r.total > 0:
			return nil
		case r.truncateSeq%2 == 1 || r.l.truncateSeq.Load() != r.truncateSeq:
			return r.runExclusive()
		case errors.Is(err, errSegmentReplaced) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrClosed):
			if attempt++; attempt == readAttempts || r.l.checkRange(r.from) != nil {
				return err
			}
		default:
			return err
		}
	}
}

// runExclusive repeats a read that raced with a truncation, this time holding maintenanceMu so that the files cannot
// change. This interrupts compaction, which is acceptable because truncation is rare.
func (r *reader) runExclusive() error {
	r.l.preemptCompaction()
	defer r.l.maintenanceMu.Unlock()
	next := r.from
	for {
		more, err := r.readChunk(&next)
		if err != nil && r.total == 0 {
			return err
		}
		if err != nil || !more {
			return nil
		}
	}
}

// readChunk performs at most one file read starting at *next, and advances *next. more is false when the Read is
// complete.
func (r *reader) readChunk(next *ids.Offset) (more bool, err error) {
	if *next >= r.limit || r.total > 0 && r.total >= r.maxBytes {
		return false, nil
	}
	v := r.l.view.Load()
	i := v.find(*next)
	if i >= len(v.segments) {
		return false, errSegmentReplaced
	}
	s := v.segments[i]
	if *next < s.base { // removed by retention
		if r.total > 0 {
			return false, nil
		}
		return false, errSegmentReplaced
	}
	if *next >= s.endOffset() {
		if i+1 >= len(v.segments) {
			return false, nil // the log was truncated concurrently
		}
		*next = v.segments[i+1].base
		return true, nil
	}
	if r.total > 0 && !r.l.blockFits(s, *next, r.maxBytes-r.total) {
		return false, nil // avoid reading a large block only to discard most of it
	}
	now, budget := r.l.shared.cacheTime(), r.maxBytes-r.total
	if region := r.findRegion(v, s, *next, now); region != nil && region.Base > *next {
		budget = 1 // copy only the block before the region
	} else if region != nil && r.addRegion(region) {
		*next = region.End
		return true, nil
	}
	b, err := r.l.readBlocks(s, *next, r.limit, budget)
	if err != nil {
		return false, r.l.wrapIfReplaced(s, err)
	}
	if b.empty() {
		*next = s.endOffset() // compaction emptied the segment
		return true, nil
	}
	w := batchIterator{blockRange: b, epochs: v.epochs, order: b.newOrderChecker(s)}
	more, err = r.collectBatches(&w, next, now)
	b.ref.Release()
	if err != nil {
		return false, r.l.wrapIfReplaced(s, err)
	}
	return more, nil
}

// collectBatches adds the batches from w that fit the read's limits to r.dst, and advances *next past them.
//
// It then verifies the rest of the last block, because only the block's prefix checksum detects a corrupt base offset
// in a compacted segment. No batch is returned from a block that fails this check.
func (r *reader) collectBatches(w *batchIterator, next *ids.Offset, now uint32) (more bool, err error) {
	begin, end := -1, 0
	from := *next
	more = true
	mayTrust, firstTrusted := r.trustCache && len(w.data) >= minRegionBytes, len(w.data)
	stale := staleTime(w.s.missedAt.Load(), now) // loaded after the read, which may have missed
	for w.next() {
		h := &w.h
		if ids.Offset(h.NextOffset()) <= *next {
			if w.err = w.checkSkipped(*next); w.err != nil {
				break
			}
			continue // precedes the requested offset
		}
		if mayTrust && atomic.LoadUint32(&w.entries[w.firstBlock+w.block].verifiedAt) > stale {
			firstTrusted = min(firstTrusted, w.at)
		} else if w.err = w.checkCRC(); w.err != nil {
			break
		}
		size := len(w.batch)
		if ids.Offset(h.NextOffset()) > r.limit || r.total+size > r.maxBytes && (!r.minOneBatch || r.total > 0) {
			more = false
			break
		}
		if begin < 0 {
			begin = w.at
		}
		end = w.at + size
		r.total += size
		*next = ids.Offset(h.NextOffset())
	}
	if w.err == nil {
		w.finishBlock()
	}
	if w.err != nil {
		if bad := w.corruptionStart(); begin < 0 || bad <= begin {
			if begin >= 0 {
				r.total -= end - begin
			}
			*next = from // nothing was returned, so a retry must start at the same offset
			return false, w.err
		} else if bad < end {
			r.total -= end - bad
			end = bad
		}
		more = false
	} else if more && begin < 0 && w.at >= len(w.data) {
		*next = max(*next, w.endOffset()) // skip a gap left by compaction
	}
	if begin >= 0 {
		r.dst = append(r.dst, Chunk{Data: w.data[begin:end:end], Ref: w.ref.Retain()})
		if w.err == nil {
			w.markVerified(w.pos+int64(begin), w.pos+int64(min(end, firstTrusted)), now)
		}
	}
	return more, nil
}

// wrapIfReplaced wraps err in errSegmentReplaced if s is no longer part of the log.
func (l *Log) wrapIfReplaced(s *segment, err error) error {
	for _, now := range l.view.Load().segments {
		if now == s {
			return err
		}
	}
	return fmt.Errorf("%w: %w", errSegmentReplaced, err)
}

// Available estimates the bytes between the offsets from and limit, up to maxBytes. The result is exact within the
// tail cache and otherwise up to two index blocks too large. It does no I/O except to load an index.
func (l *Log) Available(from, limit ids.Offset, maxBytes int) int {
	limit = min(limit, ids.Offset(l.end.Load()))
	if from >= limit || int64(from) < l.start.Load() {
		return 0
	}
	if n, ok := l.shared.Tail.bytesBetween(l.tail, from, limit, maxBytes); ok {
		return min(n, maxBytes)
	}
	v := l.view.Load()
	n := int64(0)
	for i := v.find(from); i < len(v.segments) && n < int64(maxBytes); i++ {
		s := v.segments[i]
		if s.base >= limit {
			break
		}
		from, to := l.byteRange(s, from, limit)
		n += to - from
	}
	return int(min(n, int64(maxBytes)))
}

// byteRange uses the index to find file positions in s that enclose the offsets [from, limit).
func (l *Log) byteRange(s *segment, from, limit ids.Offset) (low, high int64) {
	low, high = segmentHeaderBytes, s.size.Load()
	if from <= s.base && limit >= s.endOffset() {
		return low, high
	}
	_, list, err := l.checkpoints.entriesFrom(s, from)
	if err != nil {
		return low, high
	}
	if i := floorOffset(list, int64(from-s.base)); i >= 0 {
		low = int64(list[i].pos)
	}
	if i := floorOffset(list, int64(limit-s.base)-1) + 1; i < len(list) {
		high = min(high, int64(list[i].pos))
	}
	return low, max(low, high)
}
