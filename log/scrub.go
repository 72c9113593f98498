package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"syscall"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/recordbatch"
)

// scrubResult is the result of verifying an entire segment.
type scrubResult struct {
	end          ids.Offset // end offset of the readable data
	epoch        ids.LeaderEpoch
	maxTimestamp int64

	regions      int   // number of corrupt byte ranges
	corruptBytes int64 // their total size
	position     int64 // position of the first one
	reason       error // cause of the first one
}

func (s *scrubResult) addCorruption(position int64, reason error) {
	if s.regions++; s.regions == 1 {
		s.position, s.reason = position, reason
	}
}

// scrub verifies the segment at base and counts all corrupt regions, instead of stopping at the first. next is the
// next segment's base offset, or NoOffset for the last segment, where a torn write is not counted.
func (r *recovery) scrub(base, next ids.Offset) (*scrubResult, error) {
	f, err := r.readSegmentHeader(base)
	out := &scrubResult{end: base, epoch: ids.NoEpoch, maxTimestamp: -1}
	switch {
	case isMediaError(err):
		out.addCorruption(0, err)
		return out, nil
	case err != nil:
		return nil, err
	case f.headerErr != nil:
		out.addCorruption(0, f.headerErr)
	}
	file, err := r.fs.OpenFile(r.path(base, segmentSuffix), os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	s := segmentFromFile(&f)
	s.idx.Store(newIndex())
	c := orderChecker{next: base, epoch: ids.NoEpoch, allowGaps: f.header.compacted || f.headerErr != nil}
	torn, err := r.scrubBatches(file, &f, next, &c, s, out)
	if err != nil {
		return nil, err
	}
	out.end, out.epoch, out.maxTimestamp = c.next, c.epoch, max(-1, s.maxTimestamp.Load())
	if f.header.compacted && f.headerErr == nil {
		if c.next > f.header.end {
			out.addCorruption(segmentHeaderBytes, errOffsetGap)
		}
		out.end = f.header.end
	}
	if torn || next == ids.NoOffset || out.regions > 0 {
		return out, nil
	}
	if out.end != next {
		out.addCorruption(f.size, fmt.Errorf("segment ends at offset %d, but the next segment starts at %d",
			out.end, next))
	} else if head, err := r.readMatchingIndex(&f, next); err == nil && head.prefixCRC != s.idx.Load().prefixCRC {
		out.addCorruption(r.firstMismatchedBlock(&f, s.idx.Load()), errPrefixCRC)
	}
	return out, nil
}

// scrubBatches scans a segment's batches, resuming after each corrupt region. torn reports that it stopped at a torn
// write that recovery would truncate.
func (r *recovery) scrubBatches(
	file vfs.File, f *segmentFile, next ids.Offset, c *orderChecker, s *segment, out *scrubResult,
) (torn bool, err error) {
	for pos := int64(segmentHeaderBytes); pos < f.size; {
		good, bad, err := scanFrom(file, pos, f.size, c, func(pos int64, h *recordbatch.Header, batch []byte) error {
			s.addBatch(pos, h, batch, r.interval)
			return nil
		})
		if isMediaError(err) {
			out.addCorruption(good, err)
			out.corruptBytes += f.size - good
			return false, nil
		}
		if err != nil || bad == nil {
			return false, err
		}
		if next == ids.NoOffset && !r.mayBeDurable(c.next) {
			return true, nil
		}
		out.addCorruption(bad.suspect, bad.reason)
		if pos, err = findNextBatch(file, f.size, bad, c, next); isMediaError(err) {
			pos = f.size // skip the rest of the file
		} else if err != nil {
			return false, err
		}
		out.corruptBytes += pos - bad.pos
	}
	return false, nil
}

// isMediaError reports whether err is EIO, which indicates an unreadable disk block.
func isMediaError(err error) bool { return errors.Is(err, syscall.EIO) }

// findNextBatch returns the file position of the first valid batch at or after the damage in bad, and resets c to
// accept that batch. It searches up to byte position limit, and returns limit if it finds none. next is the offset at
// which the segment ends, or NoOffset if unknown; the search ignores batches that start at or after it. If the batch
// at bad is merely out of order, it counts as valid.
func findNextBatch(file vfs.File, limit int64, bad *badBatch, c *orderChecker, next ids.Offset) (int64, error) {
	if errors.Is(bad.reason, errOffsetGap) || errors.Is(bad.reason, errEpochDecreased) {
		h, _, err := batchAt(file, bad.pos, limit)
		c.next, c.epoch = ids.Offset(h.BaseOffset), ids.LeaderEpoch(h.LeaderEpoch)
		return bad.pos, err
	}
	// Search for a base offset within the segment's range. Random bytes rarely match.
	low, high := c.next, c.next+1<<32
	if next != ids.NoOffset {
		high = min(high, next)
	}
	try := func(pos int64) (bool, error) {
		h, ok, err := batchAt(file, pos, limit)
		if base := ids.Offset(h.BaseOffset); err != nil || !ok || base < low || base >= high {
			return false, err
		}
		c.next, c.epoch = ids.Offset(h.BaseOffset), min(c.epoch, ids.LeaderEpoch(h.LeaderEpoch))
		return true, nil
	}
	if bad.complete && bad.end < limit {
		if ok, err := try(bad.end); err != nil || ok {
			return bad.end, err
		}
	}
	pooled := scanBuffers.Get().(*[scanBytes]byte)
	defer scanBuffers.Put(pooled)
	for from := bad.pos + 1; from+recordbatch.HeaderSize <= limit; from += scanBytes - recordbatch.HeaderSize + 1 {
		b := pooled[:min(scanBytes, limit-from)]
		if n, err := file.ReadAt(b, from); n < len(b) {
			return 0, err
		}
		for at := range len(b) - recordbatch.HeaderSize + 1 {
			if base := ids.Offset(binary.BigEndian.Uint64(b[at:])); base < low || base >= high {
				continue
			}
			if ok, err := try(from + int64(at)); err != nil || ok {
				return from + int64(at), err
			}
		}
	}
	return limit, nil
}

// batchAt reads the batch at pos. ok reports whether it ends within limit and has a valid checksum.
func batchAt(file vfs.File, pos, limit int64) (h recordbatch.Header, ok bool, err error) {
	var head [recordbatch.HeaderSize]byte
	if limit-pos < int64(len(head)) {
		return h, false, nil
	}
	if n, err := file.ReadAt(head[:], pos); n < len(head) {
		return h, false, err
	}
	if h, err = recordbatch.ParseHeader(head[:]); err != nil || h.LastOffsetDelta < 0 || int64(h.Size()) > limit-pos {
		return recordbatch.Header{}, false, nil //nolint:nilerr // an invalid header is reported as ok == false
	}
	b := make([]byte, h.Size())
	if n, err := file.ReadAt(b, pos); n < len(b) {
		return h, false, err
	}
	return h, recordbatch.CheckCRC(b) == nil, nil
}

// Scrub verifies the log's synced records, segment headers and index files as they are on the disk. It bypasses the
// page cache. It rebuilds a damaged index, and reports a damaged segment in the same way as a read does. It calls
// pace with the size of each read beforehand, and stops if that returns an error. No lock is held meanwhile.
func (l *Log) Scrub(pace func(bytes int) error) error {
	for after, end := ids.NoOffset, l.Bounds().End; ; {
		v := l.view.Load()
		i := slices.IndexFunc(v.segments, func(s *segment) bool { return s.base > after })
		if i < 0 || v.segments[i].base >= end || l.isStopped() {
			return nil
		}
		s := v.segments[i]
		after = s.base
		if s.damaged.Load() {
			continue
		}
		err := l.scrubSegment(s, pace)
		if errors.Is(err, errSegmentReplaced) {
			continue
		}
		if !errors.As(err, new(*CorruptionError)) && !isMediaError(err) && !errors.Is(err, os.ErrNotExist) {
			if err != nil {
				return err
			}
			continue
		}
		// Compaction, retention and truncation change the files before they replace the segment in the view.
		l.preemptCompaction()
		if !l.isStopped() && slices.Contains(l.view.Load().segments, s) {
			l.noteUnreadable(s, err)
		}
		l.maintenanceMu.Unlock()
	}
}

// scrubSegment returns the first problem in s.
func (l *Log) scrubSegment(s *segment, pace func(bytes int) error) error {
	l.mu.Lock()
	size, end, sealed, epochs := min(s.synced, s.size.Load()), s.endOffset(), s.sealed, l.view.Load().epochs
	l.mu.Unlock()
	if size <= segmentHeaderBytes {
		return nil
	}
	uncached, err := vfs.OpenUncached(l.shared.FS, offsetName(l.dir, s.base, segmentSuffix))
	if err != nil {
		return err
	}
	defer uncached.Close()
	file := pacedFile{uncached, func(bytes int) error {
		// The descriptor keeps the blocks of a deleted segment allocated, and a scrub of it can take minutes.
		if l.isStopped() || !slices.Contains(l.view.Load().segments, s) {
			return errSegmentReplaced
		}
		return pace(bytes)
	}}
	var header [segmentHeaderBytes]byte
	if _, err := file.ReadAt(header[:], 0); err != nil && !isEOF(err) {
		return err
	}
	if _, identity, err := parseSegmentHeader(header[:]); err != nil || identity != s.identity {
		return l.corruptionAt(s, 0, "%v", errSegmentHeader)
	}
	c, prefixCRC := orderChecker{next: s.base, epoch: ids.NoEpoch, allowGaps: s.compacted}, uint32(0)
	good, bad, err := scanFile(file, size, &c, func(pos int64, h *recordbatch.Header, batch []byte) error {
		if e := epochs.at(ids.Offset(h.BaseOffset)); e != ids.NoEpoch && e != ids.LeaderEpoch(h.LeaderEpoch) {
			return l.corruptionAt(s, pos, "%v", errEpochMismatch)
		}
		prefixCRC = crc32.Update(prefixCRC, castagnoli, batch[:batchPrefixBytes])
		return nil
	})
	switch {
	case isEOF(err):
		return l.corruptionAt(s, good, "unexpected end of file")
	case bad != nil:
		return l.corruptionAt(s, bad.suspect, "%v", bad.reason)
	case err != nil || !sealed:
		return err
	}
	head, _, err := readIndexFile(l.shared.FS, offsetName(l.dir, s.base, indexSuffix))
	if vfs.IsExhausted(err) {
		return err
	}
	if err != nil || head.identity != s.identity || head.fileBytes != size || head.end != end {
		return l.rewriteIndex(s)
	}
	if head.prefixCRC != prefixCRC {
		return l.corruptionAt(s, segmentHeaderBytes, "%v", errPrefixCRC)
	}
	return nil
}

// rewriteIndex replaces the index file of a sealed segment.
func (l *Log) rewriteIndex(s *segment) error {
	l.preemptCompaction()
	defer l.maintenanceMu.Unlock()
	v := l.view.Load()
	if l.isStopped() || !slices.Contains(v.segments, s) {
		return nil
	}
	if s.idx.Load() == nil {
		_, err := l.indexOf(s)
		return err
	}
	l.shared.Metrics.IndexRebuilt.Inc()
	return l.writeIndex(s, v.epochs)
}

// pacedFile calls pace before each read.
type pacedFile struct {
	vfs.File
	pace func(bytes int) error
}

// ReadAt implements vfs.File.
func (f pacedFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.pace(len(p)); err != nil {
		return 0, err
	}
	return f.File.ReadAt(p, off)
}
