package log

import (
	"errors"
	"os"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// loadSealed loads segment i, which is below the durable mark, from its index header. To keep startup fast, it scans
// the batches only if the index is unusable; reads detect any corruption later. The segment was fully synced, so an
// inconsistency is an error and is never repaired by truncation.
func (r *recovery) loadSealed(i int) error {
	f := &r.files[i]
	name := r.path(f.base, segmentSuffix)
	empty := errors.Is(f.headerErr, errBlankHeader) && f.size <= segmentHeaderBytes
	leavesNoGap := i > 0 && r.order.next == r.files[i+1].base
	if empty && leavesNoGap {
		r.removeSegment(f.base, "empty segment of an interrupted roll", 0)
		return nil
	}
	if f.headerErr != nil {
		return r.corruptionAt(name, 0, "%v", f.headerErr)
	}
	if f.base != r.order.next {
		return r.gapBefore(f)
	}
	s := segmentFromFile(f)
	head, err := r.usableIndex(f, r.files[i+1].base)
	if err != nil || !r.skipIndexed(s, &head) {
		// The index is derived data, so only the batches can show whether the segment itself is damaged.
		return r.rebuildIndex(i, s)
	}
	s.sealed, s.synced = true, head.fileBytes
	r.segments = append(r.segments, s)
	return nil
}

// skipIndexed advances s and the recovery past the batches that head describes. It returns false and changes nothing if
// their epochs cannot follow the earlier ones.
func (r *recovery) skipIndexed(s *segment, head *indexHeader) bool {
	if len(head.epochs) > 0 && head.epochs[0].epoch < r.order.epoch {
		return false
	}
	// The index repeats the epoch in effect at the base offset. epochTable.with ignores the duplicate.
	for _, e := range head.epochs {
		r.epochs = r.epochs.with(e.epoch, e.offset)
	}
	r.order.next, r.order.epoch = head.end, r.epochs.latest()
	s.size.Store(head.fileBytes)
	s.setEnd(head.end)
	s.maxTimestamp.Store(head.maxTimestamp)
	s.hasAborted.Store(head.hasAborted)
	s.firstTimestamp = head.firstTimestamp
	return true
}

func segmentFromFile(f *segmentFile) *segment {
	s := newSegment(f.base)
	s.created, s.identity, s.compacted, s.cleanEnd = f.header.created, f.identity, f.header.compacted, f.header.cleanEnd
	return s
}

// usableIndex is like readMatchingIndex but avoids I/O if the directory listing had no index for f.
func (r *recovery) usableIndex(f *segmentFile, next ids.Offset) (indexHeader, error) {
	if !r.indexes[f.base] {
		return indexHeader{}, errIndex
	}
	return r.readMatchingIndex(f, next)
}

// readMatchingIndex reads f's index header and checks that it matches the segment's identity, size and offset range.
// The identity check detects a stale index left by an interrupted compaction.
func (r *recovery) readMatchingIndex(f *segmentFile, next ids.Offset) (indexHeader, error) {
	head, err := readIndexHeader(r.fs, r.path(f.base, indexSuffix))
	if err != nil {
		return head, err
	}
	if head.identity != f.identity || head.base != f.base || head.fileBytes != f.size || head.end != next {
		return head, errIndex
	}
	return head, nil
}

// rebuildIndex scans a sealed segment whose index is missing or invalid. Any corruption in it is an error.
func (r *recovery) rebuildIndex(i int, s *segment) error {
	f := &r.files[i]
	bad, err := r.scan(f, s, nil)
	if err != nil {
		return err
	}
	name := r.path(f.base, segmentSuffix)
	if bad != nil {
		return r.corruptionAt(name, bad.suspect, "%v", bad.reason)
	}
	if next := r.files[i+1].base; s.endOffset() != next {
		return r.corruptionAt(name, s.size.Load(), "segment ends at offset %d, but the next segment starts at %d",
			s.endOffset(), next)
	}
	s.synced = s.size.Load()
	r.rebuilt = append(r.rebuilt, s)
	r.segments = append(r.segments, s)
	return nil
}

// scan verifies the batches of f that s does not have yet, builds its index and advances r.order. It returns the first
// invalid batch, if any. visit may be nil. A compacted segment's end offset comes from its header, not from its last
// batch.
func (r *recovery) scan(f *segmentFile, s *segment, visit visitor) (*badBatch, error) {
	file, err := r.fs.OpenFile(r.path(f.base, segmentSuffix), os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	s.idx.CompareAndSwap(nil, newIndex())
	r.order.allowGaps = f.header.compacted
	from := s.size.Load()
	good, bad, err := scanFrom(file, from, f.size, &r.order, func(pos int64, h *recordbatch.Header, batch []byte) error {
		s.addBatch(pos, h, batch, r.interval)
		r.epochs = r.epochs.with(ids.LeaderEpoch(h.LeaderEpoch), ids.Offset(h.BaseOffset))
		if visit != nil {
			return visit(pos, h, batch)
		}
		return nil
	})
	r.scanned += good - (from - segmentHeaderBytes)
	if bad == nil && err == nil && f.header.compacted {
		if r.compactedTailMissing(f) {
			return badBatchAt(good, recordbatch.ErrShort), nil
		}
		// Reject a last batch that ends beyond the segment's offsets. Its checksum does not cover its base offset, and
		// a compacted segment may have gaps, so the scan above cannot notice that damage has raised that offset.
		if r.order.next > f.header.end {
			return badBatchAt(good, errOffsetGap), nil
		}
		r.order.next = f.header.end
		s.setEnd(r.order.next)
	}
	return bad, err
}

// recoverSegments calls recoverSegment for each segment from index first until it finds the end of the log.
// resumed is the result of resume for the first one.
func (r *recovery) recoverSegments(first int, resumed *segment) error {
	for i := first; i < len(r.files); i++ {
		done, err := r.recoverSegment(i, resumed)
		if err != nil || done {
			return err
		}
		resumed = nil
	}
	return nil
}

// recoverSegment scans segment i and plans a truncation if it has a torn write. done reports that the log ends in or
// before it. If s is not nil, it holds the batches up to the durable mark.
func (r *recovery) recoverSegment(i int, s *segment) (done bool, err error) {
	f := &r.files[i]
	name := r.path(f.base, segmentSuffix)
	if f.headerErr != nil {
		return r.handleBadHeader(i)
	}
	if s == nil && f.base != r.order.next {
		// Rolling does not wait for a sync, so a power failure can shorten or lose any segment past the durable mark.
		// Everything after the gap is discarded, even if valid: it was never synced, and offsets must be contiguous.
		if i > 0 && !r.mayBeDurable(r.order.next) {
			r.removeSegmentsFrom(i, "follows a gap in the unsynced records")
			return true, nil
		}
		return false, r.gapBefore(f)
	}
	if s == nil {
		s = segmentFromFile(f)
	}
	bad, err := r.replay(f, s)
	if err != nil {
		return false, err
	}
	if bad != nil {
		reason, ok := r.repairable(i, bad)
		if !ok {
			return false, r.corruptionAt(name, bad.suspect, "%v", bad.reason)
		}
		// Remove the later segments first, so that a crash during the repair leaves no gap.
		r.removeSegmentsFrom(i+1, "an earlier segment was truncated")
		r.actions = append(r.actions, repairAction{
			kind: repairTruncate, file: name, size: bad.pos, reason: reason, lost: f.size - bad.pos,
		})
		// The truncated segment becomes the active one.
		if s.compacted { // should not happen, because only synced segments are compacted
			return false, r.corruptionAt(name, bad.suspect, "%v", bad.reason)
		}
		r.segments = append(r.segments, s)
		return true, nil
	}
	r.segments = append(r.segments, s)
	if i == len(r.files)-1 {
		return false, nil
	}
	return false, r.reseal(f, s)
}

// replay is like scan, but also applies the batches to the producer state and verifies the durable mark.
func (r *recovery) replay(f *segmentFile, s *segment) (*badBatch, error) {
	return r.scan(f, s, func(pos int64, h *recordbatch.Header, batch []byte) error {
		if h.AffectsTransaction() {
			r.transactionsEnd = ids.Offset(h.NextOffset())
		}
		r.recoveredState.producers.countGenerationStarts(h)
		if h.HasProducer() {
			r.recoveredState.producers.apply(h, batch, r.now)
		}
		return r.verifyMark(f, s, pos, int64(len(batch)))
	})
}

// reseal schedules a scanned, inactive segment for sealing unless it has a matching index.
func (r *recovery) reseal(f *segmentFile, s *segment) error {
	head, err := r.usableIndex(f, s.endOffset())
	x := s.idx.Load()
	switch {
	case err == nil && head.prefixCRC == x.prefixCRC:
		s.sealed = true
		s.idx.Store(nil)
		// The stored durable mark may be older than all snapshots. The scan then knows nothing of the producers whose
		// batches retention has deleted.
		loaded, err := r.loadSnapshot(s.endOffset())
		if !loaded { // a power failure may have kept only the index's directory entry
			r.rebuildSnapshotAt(s.endOffset())
		}
		return err
	case err == nil && r.mayBeDurable(s.endOffset()-1):
		// The batch CRCs are valid, so a byte that they do not cover, such as a leader epoch, has changed since the
		// segment was sealed. A new index would make that damage undetectable.
		return r.corruptionAt(r.path(f.base, segmentSuffix), r.firstMismatchedBlock(f, x), "%v", errPrefixCRC)
	}
	// The scan may lack the producers of deleted batches, as above. A repair also replaces deleted batches with empty
	// ones, so it may have missed the marker of a transaction.
	if _, err := r.loadSnapshot(s.endOffset()); err != nil {
		return err
	}
	r.seals = append(r.seals, pendingSeal{segment: s, snapshot: r.snapshotAt(s.endOffset())})
	return nil
}

// activate makes s appendable by loading or rebuilding its index. s may have been sealed, if a crash lost the segment
// after it.
func (r *recovery) activate(s *segment) error {
	s.sealed = false
	if s.idx.Load() != nil {
		return nil
	}
	head, x, err := readIndexFile(r.fs, r.path(s.base, indexSuffix))
	// Recovery has checked only the header of the index so far. If the entries are damaged, they are rebuilt, because
	// appends need an index.
	if err == nil && head.identity == s.identity && head.fileBytes == s.size.Load() && head.end == s.endOffset() {
		s.idx.Store(x)
		return nil
	}
	file, err := r.fs.OpenFile(r.path(s.base, segmentSuffix), os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	end := s.endOffset()
	s.idx.Store(newIndex())
	c := orderChecker{next: s.base, epoch: ids.NoEpoch, allowGaps: s.compacted}
	good, bad, err := scanFile(file, s.size.Load(), &c, func(pos int64, h *recordbatch.Header, batch []byte) error {
		s.addBatch(pos, h, batch, r.interval)
		return nil
	})
	r.scanned += good
	s.setEnd(end) // a compacted segment can end after its last batch
	if err == nil && bad != nil {
		err = r.corruptionAt(r.path(s.base, segmentSuffix), bad.suspect, "%v", bad.reason)
	}
	return err
}

// firstMismatchedBlock returns the file position of the first block whose prefix checksum differs between x and the
// index file.
func (r *recovery) firstMismatchedBlock(f *segmentFile, x *index) int64 {
	_, old, err := readIndexFile(r.fs, r.path(f.base, indexSuffix))
	if err != nil {
		return segmentHeaderBytes
	}
	at := int64(segmentHeaderBytes)
	now := x.view()
	for i, e := range old.view() {
		if i >= len(now) || now[i].pos != e.pos || now[i].prevBlockCRC != e.prevBlockCRC {
			break
		}
		at = int64(e.pos)
	}
	return at
}

// verifyMark checks the scanned segment against the durable mark's position, offset and prefix checksum. Only this
// check detects a corrupt leader epoch in the last batch.
//
// It is called for every batch but acts only on the one that reaches the mark, which must end exactly there.
// Compacted segments are skipped, because they were rewritten after the mark was recorded.
func (r *recovery) verifyMark(f *segmentFile, s *segment, pos, size int64) error {
	e := &r.entry
	if !e.MarkKnown || e.MarkSegment != f.base || f.header.compacted || e.MarkBytes <= pos || e.MarkBytes > pos+size {
		return nil
	}
	if e.MarkBytes == pos+size && s.idx.Load().prefixCRC == e.MarkHeaders && s.endOffset() == e.Mark {
		return nil
	}
	at := pos // best guess; the likely cause is a corrupt leader epoch
	if e.MarkBytes == pos+size {
		at = r.lastEpochStart(s, pos)
	}
	return r.corruptionAt(r.path(f.base, segmentSuffix), at, "batch headers changed after they were synced: %v",
		errPrefixCRC)
}

// lastEpochStart returns the position of the index block where the latest leader epoch starts, or pos if it started
// in an earlier segment.
func (r *recovery) lastEpochStart(s *segment, pos int64) int64 {
	if len(r.epochs) == 0 || r.epochs[len(r.epochs)-1].offset < s.base {
		return pos
	}
	list := s.idx.Load().view()
	i := floorOffset(list, int64(r.epochs[len(r.epochs)-1].offset-s.base))
	if i < 0 {
		return pos
	}
	return int64(list[i].pos)
}
