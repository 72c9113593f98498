package log

import (
	"iter"

	"github.com/felixlog/felix/internal/ids"
)

// SegmentInfo describes the segment with the offsets [Base, End).
type SegmentInfo struct {
	Base, End ids.Offset
	Bytes     int64
	Rolled    bool  // the segment is no longer the active one
	RolledAt  int64 // Unix ms
}

// Segments iterates over the segments of l that end after from, oldest first. It neither locks nor does I/O.
func (l *Log) Segments(from ids.Offset) iter.Seq[SegmentInfo] {
	return func(yield func(SegmentInfo) bool) {
		v := l.view.Load()
		for i := v.find(from); i < len(v.segments); i++ {
			s := v.segments[i]
			info := SegmentInfo{Base: s.base, End: s.endOffset(), Bytes: s.size.Load()}
			if i+1 < len(v.segments) {
				info.Rolled, info.RolledAt = true, v.segments[i+1].created
			}
			if info.End > from && !yield(info) {
				return
			}
		}
	}
}
