package log

import (
	"fmt"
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

// limitSegment divides the damage of seg between s.Lost and s.Deferred, and reports whether any is lost.
func (s *Salvage) limitSegment(seg *salvagedSegment, offsets []ids.Offset) (loses bool) {
	var runs []batchRun
	for _, rest := range seg.runs {
		if rest.batches > 0 {
			runs = append(runs, rest)
			continue
		}
		for rest.Start < rest.End {
			run := rest
			if i, _ := slices.BinarySearch(s.boundaries, run.Start+1); i < len(s.boundaries) {
				run.End = min(run.End, s.boundaries[i])
			}
			if slices.ContainsFunc(offsets, run.contains) {
				s.addLost(run.OffsetRange)
				loses = true
			} else if start := max(run.Start, s.r.entry.Start); start < run.End { // deleted records need no repair
				run.deferred = true
				s.Deferred = append(s.Deferred, OffsetRange{start, run.End})
			}
			runs, rest.Start = append(runs, run), run.End
		}
	}
	seg.runs = runs
	return loses
}
