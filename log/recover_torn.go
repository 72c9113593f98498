package log

import (
	"errors"
	"os"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// handleBadHeader handles segment i, whose header is invalid. It removes the segment if a crash explains the header,
// and otherwise reports corruption. done reports that the log ends before it.
func (r *recovery) handleBadHeader(i int) (done bool, err error) {
	f := &r.files[i]
	name := r.path(f.base, segmentSuffix)
	last := i == len(r.files)-1
	followsPrevious := i > 0 && r.order.next == f.base
	noKnownSync := !r.entry.MarkKnown || r.entry.Mark == 0
	startsLog := i == 0 && noKnownSync
	leavesNoGap := followsPrevious || startsLog
	switch {
	case r.entry.MarkKnown && f.base >= r.entry.Mark && r.order.next >= r.entry.Mark:
		// The earlier segments hold every synced record, so nothing from here on was promised to be durable.
		r.removeSegmentsFrom(i, "segment header was never synced")
		return true, nil
	case !errors.Is(f.headerErr, errBlankHeader):
		// The segment may have been synced, and an interrupted roll leaves only a blank header.
	case f.size <= segmentHeaderBytes && !last && i > 0 && r.order.next == r.files[i+1].base:
		// It has no space for a batch, and its neighbors' offsets are contiguous without it.
		r.removeSegment(f.base, "empty segment of an interrupted roll", 0)
		return false, nil
	case last && leavesNoGap:
		// The file's size reached the disk, but its contents did not. Any other byte may belong to a synced record.
		zero, err := r.zeroFrom(name, 0, f.size)
		if err != nil {
			return false, err
		}
		if zero {
			r.removeSegment(f.base, "blank segment of an interrupted roll", 0)
			return true, nil
		}
	}
	return false, r.corruptionAt(name, 0, "%v", f.headerErr)
}

// removeSegmentsFrom plans the removal of segment i and all later ones. It removes the newest first, so that a crash
// leaves no gap.
func (r *recovery) removeSegmentsFrom(i int, reason string) {
	for j := len(r.files) - 1; j >= i; j-- {
		r.removeSegment(r.files[j].base, reason, max(0, r.files[j].size-segmentHeaderBytes))
	}
}

// repairable reports whether segment i may be truncated at the invalid batch, and why.
func (r *recovery) repairable(i int, bad *badBatch) (string, bool) {
	f := &r.files[i]
	last := i == len(r.files)-1
	switch {
	case !r.mayBeDurable(r.order.next):
		// Unsynced pages reach the disk in any order, so a power failure can leave any kind of damage here.
		return "past the durable mark", true
	case r.entry.MarkKnown:
		// A crash cannot damage synced data. Truncating it would silently discard acknowledged records.
		return "", false
	case !last:
		return "", false // without a mark, the later segments may have been synced
	}
	// Without a mark, any record may have been acknowledged. Accept only the two patterns of a torn write: zeros from
	// a batch or sector boundary to the end of the file, and an incomplete last batch.
	name := r.path(f.base, segmentSuffix)
	// Zeros explain the damage only if they begin in the invalid batch. Otherwise intact batches may lie in between.
	// The length of an incomplete batch cannot be trusted, so only its header is known to belong to it.
	end := min(bad.pos+recordbatch.HeaderSize, f.size)
	if bad.complete {
		end = bad.end
	}
	if zero, err := r.zeroTail(name, bad.pos, end, f.size); err == nil && zero {
		// A damaged length can also end inside the file, and the batch then seems to contain the intact ones after it.
		follows, err := r.batchFollows(name, bad.pos+1, end)
		return "zeros to the end of the file", err == nil && !follows
	}
	if !bad.complete && errors.Is(bad.reason, recordbatch.ErrShort) {
		if follows, err := r.batchFollows(name, bad.pos+1, f.size); err == nil && !follows {
			return "the last batch is incomplete", true
		}
	}
	return "", false
}

// zeroTail reports whether the file contains only zeros from pos, or from a sector boundary in [pos, end), to its
// end. Disks write entire sectors, so zeros that start elsewhere do not indicate a lost write.
func (r *recovery) zeroTail(name string, pos, end, size int64) (bool, error) {
	const sector = 512
	// If the file is zero from any of these positions on, it is also zero from the last one, so check only that.
	lastBoundary := (end - 1) / sector * sector
	return r.zeroFrom(name, max(pos, lastBoundary), size)
}

// zeroFrom reports whether the file contains only zeros in [pos, size). For an empty range it returns true only if
// pos is 0.
func (r *recovery) zeroFrom(name string, pos, size int64) (bool, error) {
	f, err := r.fs.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return false, err
	}
	defer f.Close()
	b := make([]byte, min(max(size-pos, 0), 64<<10))
	for at := pos; at < size; {
		n, err := f.ReadAt(b[:min(int64(len(b)), size-at)], at)
		if err != nil && !isEOF(err) {
			return false, err
		}
		if n == 0 {
			return false, nil
		}
		if !allZero(b[:n]) {
			return false, nil
		}
		at += int64(n)
	}
	return pos < size || pos == 0, nil
}

// maxFollowSearch limits the bytes that batchFollows searches.
const maxFollowSearch = 64 << 20

// batchFollows reports whether a valid batch exists in [from, size). This distinguishes a corrupt length field from
// an incomplete last batch.
func (r *recovery) batchFollows(name string, from, size int64) (bool, error) {
	if size-from > maxFollowSearch {
		return true, nil // too much for a torn batch
	}
	f, err := r.fs.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return false, err
	}
	defer f.Close()
	b := make([]byte, max(0, size-from))
	n, err := f.ReadAt(b, from)
	if err != nil && !isEOF(err) {
		return false, err
	}
	b = b[:n]
	for at := range b {
		h, batch, _, err := recordbatch.Next(b[at:])
		// A record's value can look like a batch. Only an intact one with an unused offset can be a later append.
		if err == nil && ids.Offset(h.BaseOffset) >= r.order.next && recordbatch.CheckCRC(batch) == nil {
			return true, nil
		}
	}
	return false, nil
}
