package log

import (
	"fmt"
	"math"
	"os"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/log/redo"
)

// OffsetRange is the offsets from Start up to but excluding End.
type OffsetRange struct{ Start, End ids.Offset }

// Salvage is a plan to repair a damaged log. Every intact batch keeps its offsets. Lost offsets are covered by empty
// batches, so readers skip them as they do after compaction and the offsets are never assigned again.
type Salvage struct {
	// Lost lists the offsets whose records cannot be recovered.
	Lost []OffsetRange
	// Deferred lists the damaged offsets that LimitTo has left for a repair from other replicas.
	Deferred []OffsetRange
	// End is the log end offset after the repair.
	End ids.Offset
	// UnknownTail reports that the log ends in unreadable bytes that may have held records at or after End.
	UnknownTail bool
	// Epoch is the latest leader epoch after the repair.
	Epoch ids.LeaderEpoch
	// ProducerIDs holds the IDs in the intact batches.
	ProducerIDs map[int64]struct{}

	fs         vfs.FS // without the overlay of r
	r          *recovery
	report     *ShardReport
	segments   []*salvagedSegment
	blank      []ids.Offset // segment files that are too short to have a header
	boundaries []ids.Offset // offsets at which one damaged batch seems to follow another
}

// salvagedSegment is the content of one segment after the repair.
type salvagedSegment struct {
	header  segmentHeader
	exists  bool // the segment has a file before the repair
	rewrite bool
	runs    []batchRun
}

// batchRun is a sequence of adjacent intact batches with one leader epoch. A run of no batches is a range of lost
// offsets.
type batchRun struct {
	OffsetRange
	pos, size int64
	batches   int
	epoch     ids.LeaderEpoch
	deferred  bool // the offsets stay damaged instead of becoming a gap
}

// PlanSalvage reads the log that report describes and plans its repair. It modifies nothing. report must come from
// Inspect with VerifyAll. maxEpoch is the highest leader epoch that the shard can have had.
func PlanSalvage(fsys vfs.FS, report *ShardReport, maxEpoch ids.LeaderEpoch) (*Salvage, error) {
	r := newRecovery(recoveryInput{
		fs: redo.Overlay(fsys, report.replayed), dir: report.Dir, name: report.Shard.String(), entry: report.entry,
	})
	if err := r.listFiles(); err != nil {
		return nil, err // includes an unknown format version, which is not damage
	}
	r.dropSuperseded()
	s := &Salvage{fs: fsys, r: r, report: report, End: r.entry.Start, ProducerIDs: map[int64]struct{}{}}
	// The log certainly reached knownEnd: the journal or the name of a segment proves it. Clients may have seen those
	// offsets, so the repaired log must not end earlier, even if their records are gone.
	knownEnd := max(r.entry.Mark, r.entry.Start)
	if n := len(r.files); n > 0 {
		s.End, knownEnd = r.files[0].base, max(knownEnd, r.files[n-1].base)
		// Offsets between the log start offset and the first segment count as lost only if the journal is intact.
		// Otherwise the start is unknown, and retention may have deleted them.
		if r.entry.MarkKnown {
			s.addLost(OffsetRange{r.entry.Start, s.End})
		}
	}
	// A file that ends in its blank header has no records. Any offsets that it stood for become part of the gap before
	// the next segment, or before knownEnd.
	files := slices.DeleteFunc(r.files, func(f segmentFile) bool {
		if f.isBlank() {
			s.blank = append(s.blank, f.base)
		}
		return f.isBlank()
	})
	for i := range files {
		s.fillTo(files[i].base)
		next := ids.NoOffset
		if i+1 < len(files) {
			next = files[i+1].base
		}
		if err := s.planSegment(&files[i], next); err != nil {
			return nil, fmt.Errorf("%s: %w", r.path(files[i].base, segmentSuffix), err)
		}
	}
	s.fillTo(knownEnd)
	if len(s.segments) == 0 {
		s.segments = []*salvagedSegment{{header: segmentHeader{base: s.End}, rewrite: true}}
	}
	s.assignEpochs(maxEpoch)
	return s, nil
}

// HasFiles reports whether the log has a segment file with more than a blank header.
func (s *Salvage) HasFiles() bool {
	return slices.ContainsFunc(s.segments, func(seg *salvagedSegment) bool { return seg.exists })
}

// addLost adds lost to s.Lost, except for offsets below the log start offset.
func (s *Salvage) addLost(lost OffsetRange) {
	lost.Start = max(lost.Start, s.r.entry.Start)
	switch n := len(s.Lost); {
	case lost.Start >= lost.End:
	case n > 0 && s.Lost[n-1].End == lost.Start:
		s.Lost[n-1].End = lost.End
	default:
		s.Lost = append(s.Lost, lost)
	}
}

// skipTo records the offsets from s.End up to end as lost, and plans empty batches for them at the end of seg.
func (s *Salvage) skipTo(seg *salvagedSegment, end ids.Offset) {
	for s.End < end {
		// A batch stores its last offset as a 32-bit delta, so a longer range needs several.
		lost := OffsetRange{s.End, min(end, s.End+math.MaxInt32)}
		s.addLost(lost)
		seg.runs, seg.rewrite, s.End = append(seg.runs, batchRun{OffsetRange: lost}), true, lost.End
	}
}

// fillTo records the offsets from s.End up to end as lost. It plans their empty batches in new segments, which avoids
// rewriting an intact neighbor.
func (s *Salvage) fillTo(end ids.Offset) {
	for s.End < end {
		if n := len(s.segments); n == 0 || s.segments[n-1].header.base != s.End {
			s.segments = append(s.segments, &salvagedSegment{header: segmentHeader{base: s.End}})
		}
		s.skipTo(s.segments[len(s.segments)-1], min(end, s.End+math.MaxInt32))
	}
}

// planSegment finds the intact batches of f. next is the next segment's base offset, or NoOffset.
func (s *Salvage) planSegment(f *segmentFile, next ids.Offset) error {
	name := s.r.path(f.base, segmentSuffix)
	file, err := s.r.fs.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	seg := &salvagedSegment{header: f.header, exists: true}
	// Inspect also finds damage that leaves every batch usable here, such as a corrupt leader epoch.
	seg.rewrite = slices.ContainsFunc(s.report.Findings, func(f Finding) bool { return f.File == name })
	if f.headerErr != nil {
		seg.header, seg.rewrite = segmentHeader{base: f.base}, true
	}
	s.segments = append(s.segments, seg)
	// A batch that claims offsets at or after end has a corrupt base offset. Keeping it would overlap the next
	// segment.
	end := f.base + 1<<32 // indexes store relative offsets in 32 bits
	if seg.header.compacted {
		end = seg.header.end
	} else if next != ids.NoOffset {
		end = next
	}
	skipped, err := s.findBatches(file, f, seg, end)
	if seg.header.compacted {
		// Compaction may have removed the last offsets, so they count as lost only if there is evidence of damage.
		if skipped || s.r.compactedTailMissing(f) {
			s.skipTo(seg, end)
		}
		s.End = end
	}
	e := &s.r.entry
	// Unusable bytes below the durable mark held offsets below Entry.Mark, which PlanSalvage reports as lost. Nothing
	// records how many offsets the bytes after the mark held. The result for the last segment applies.
	straddlesMark := f.base == e.MarkSegment && f.size > e.MarkBytes
	mayPassMark := !e.MarkKnown || f.base > e.MarkSegment || straddlesMark
	s.UnknownTail = skipped && mayPassMark
	return err
}

// findBatches adds the intact batches below offset end to seg. skipped reports that the file ends in unusable bytes.
func (s *Salvage) findBatches(
	file vfs.File, f *segmentFile, seg *salvagedSegment, end ids.Offset,
) (skipped bool, err error) {
	for pos := int64(segmentHeaderBytes); pos < f.size; {
		h, ok, err := batchAt(file, pos, f.size)
		if err != nil {
			return false, err
		}
		// The CRC does not cover the base offset, so a gap is accepted only where something explains it: skipped bytes,
		// compaction, or a damaged header, which may have been that of a compacted segment.
		base := ids.Offset(h.BaseOffset)
		gapExplained := skipped || seg.header.compacted || f.headerErr != nil
		afterGap := gapExplained && base > s.End
		inOrder := base == s.End || afterGap
		inSegment := base < end && ids.Offset(h.NextOffset()) <= end
		if ok && inOrder && inSegment {
			// A gap that only compaction explains is not a loss.
			if skipped || !seg.header.compacted {
				s.skipTo(seg, base)
			}
			s.keep(seg, pos, &h)
			pos, skipped = pos+int64(h.Size()), false
			continue
		}
		skipped, seg.rewrite = true, true
		// The batch's length may be corrupt too, so the next intact batch must be searched for.
		bad := &badBatch{pos: pos, complete: h.Length > 0, end: pos + int64(h.Size())}
		pos, err = findNextBatch(file, f.size, bad, &orderChecker{next: s.End}, end)
		if err == nil {
			err = s.findBoundaries(file, bad.pos, pos)
		}
		if err != nil {
			return false, err
		}
	}
	return skipped, nil
}

// keep adds the batch at pos to seg.
func (s *Salvage) keep(seg *salvagedSegment, pos int64, h *recordbatch.Header) {
	epoch := ids.LeaderEpoch(h.LeaderEpoch)
	n := len(seg.runs)
	extendsRun := n > 0 && seg.runs[n-1].pos+seg.runs[n-1].size == pos && seg.runs[n-1].epoch == epoch
	if !extendsRun {
		seg.runs = append(seg.runs, batchRun{OffsetRange: OffsetRange{Start: s.End}, pos: pos, epoch: epoch})
	}
	s.End = ids.Offset(h.NextOffset())
	run := &seg.runs[len(seg.runs)-1]
	run.End, run.size, run.batches = s.End, run.size+int64(h.Size()), run.batches+1
	if h.HasProducer() && !hasRecordID(h) {
		s.ProducerIDs[h.ProducerID] = struct{}{}
	}
}

// assignEpochs makes the leader epochs non-decreasing. The CRC does not cover a batch's epoch, so a single batch
// whose epoch exceeds that of a later batch, or maxEpoch, is taken to be corrupt. It inherits the preceding epoch, as
// do lost offsets.
func (s *Salvage) assignEpochs(maxEpoch ids.LeaderEpoch) {
	// The backward pass discards epochs that are too high. Left in place, one would raise all later epochs in the
	// forward pass. Several adjacent batches that agree are trusted, because damage is unlikely to repeat a value.
	limit := maxEpoch
	for _, seg := range slices.Backward(s.segments) {
		for i, run := range slices.Backward(seg.runs) {
			if seg.rewrite && run.batches == 1 && run.epoch > limit {
				seg.runs[i].epoch = ids.NoEpoch
			} else if run.batches > 0 && run.epoch >= 0 {
				limit = run.epoch
			}
		}
	}
	// The forward pass raises each epoch that is too low, unknown or discarded to that of its predecessor.
	for _, seg := range s.segments {
		for i := range seg.runs {
			run := &seg.runs[i]
			if run.epoch < s.Epoch {
				run.epoch, seg.rewrite = s.Epoch, true
			}
			s.Epoch = run.epoch
		}
	}
}
