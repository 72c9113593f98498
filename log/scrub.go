package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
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
	case errors.Is(f.headerErr, errFormat): // unknown format; the rest cannot be parsed
		out.addCorruption(8, f.headerErr)
		return out, nil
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
