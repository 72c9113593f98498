package log

import (
	"fmt"
	"math"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

// findBoundaries records where the damaged batches between two file positions start, as far as their headers are
// readable. They need not be trusted: a wrong boundary only makes LimitTo give up less.
func (s *Salvage) findBoundaries(file vfs.File, from, to int64) error {
	for pos := from; pos < to; {
		h, _, err := batchAt(file, pos, to)
		if err != nil || h.Length <= 0 {
			return err
		}
		if pos > from {
			s.boundaries = append(s.boundaries, ids.Offset(h.BaseOffset))
		}
		pos += int64(h.Size())
		// The batch's last offset may be the corrupt field, so it is used only if more damage follows. In a compacted
		// segment, the next batch need not start there.
		if pos < to && !s.segments[len(s.segments)-1].header.compacted {
			s.boundaries = append(s.boundaries, ids.Offset(h.NextOffset())) // the next header may be unreadable
		}
	}
	return nil
}

// LimitTo narrows the plan to the damaged batches that contain the given offsets, or to the first one if none is given.
// The others stay damaged, so that the running node copies them from other replicas. Adjacent batches whose headers
// are unreadable count as one. After an error, the plan must not be applied.
func (s *Salvage) LimitTo(offsets []ids.Offset) error {
	all := s.Lost
	if len(all) == 0 {
		return nil
	}
	if len(offsets) == 0 {
		offsets = []ids.Offset{all[0].Start}
	}
	for _, off := range offsets {
		if !slices.ContainsFunc(all, func(r OffsetRange) bool { return r.contains(off) }) {
			return fmt.Errorf("offset %d is not damaged; the first damaged offset is %d", off, all[0].Start)
		}
	}
	slices.Sort(s.boundaries)
	s.Lost = nil
	s.addLost(OffsetRange{all[0].Start, s.segments[0].header.base}) // missing oldest segments leave nothing to defer
	var untouched []*salvagedSegment
	for _, seg := range s.segments {
		before := len(s.Deferred)
		if !s.limitSegment(seg, offsets) {
			untouched = append(untouched, seg)
		} else if seg.header.compacted && len(s.Deferred) > before {
			// The rewrite removes the index, without which the running node cannot repair a compacted segment.
			return fmt.Errorf("offset %d of the same compacted segment is damaged too; use another replica, or add "+
				"\",%[1]d\" to the offsets to give it up as well", s.Deferred[before].Start)
		}
	}
	if len(s.Deferred) > 0 {
		for _, seg := range untouched {
			seg.rewrite = false
		}
		s.blank = nil
		s.UnknownTail = s.UnknownTail && s.segments[len(s.segments)-1].rewrite
	}
	return nil
}

func (r OffsetRange) contains(off ids.Offset) bool { return r.Start <= off && off < r.End }

// limitSegment decides which of the damaged batches of seg are given up. Those that contain one of offsets go to
// s.Lost, and the others to s.Deferred. It reports whether any is given up.
func (s *Salvage) limitSegment(seg *salvagedSegment, offsets []ids.Offset) (loses bool) {
	var runs []batchRun
	for _, rest := range seg.runs {
		if intact := rest.batches > 0; intact {
			runs = append(runs, rest)
			continue
		}
		// A damaged run can span several batches. Decide for each separately, because another replica may still have
		// those that the operator did not name.
		for rest.Start < rest.End {
			batch := rest
			batch.End = min(rest.End, s.boundaryAfter(rest.Start))
			retainedStart := max(batch.Start, s.r.entry.Start)
			switch {
			case slices.ContainsFunc(offsets, batch.contains):
				s.addLost(batch.OffsetRange)
				loses = true
			case retainedStart < batch.End:
				// The batch stays marked as damaged. As a gap, it would never be copied from another replica.
				batch.deferred = true
				s.Deferred = append(s.Deferred, OffsetRange{retainedStart, batch.End})
			default:
				// The batch is below the log start offset, so it can become a gap without losing a record.
			}
			runs = append(runs, batch)
			rest.Start = batch.End
		}
	}
	seg.runs = runs
	return loses
}

// boundaryAfter returns the first known start of a damaged batch above off, or math.MaxInt64.
func (s *Salvage) boundaryAfter(off ids.Offset) ids.Offset {
	if i, _ := slices.BinarySearch(s.boundaries, off+1); i < len(s.boundaries) {
		return s.boundaries[i]
	}
	return math.MaxInt64
}
