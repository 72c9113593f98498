package log

import (
	"weak"

	"github.com/felixlog/felix/internal/ids"
)

// Version identifies the segment that holds an offset, so that a cache can detect compaction. It does not detect a
// truncation. Offsets below the first segment have the zero Version.
type Version struct{ segment weak.Pointer[segment] }

// VersionAt returns the Version of an offset. For as long as HasVersion is true for it, a read that starts after this
// call has returned the current batch.
func (l *Log) VersionAt(offset ids.Offset) Version {
	// Compaction publishes its segment before it empties the tail cache, and does both under this lock. In between, a
	// read would still return the old batch.
	l.mu.Lock()
	defer l.mu.Unlock()
	return Version{weak.Make(l.segmentHolding(offset))}
}

// HasVersion reports whether VersionAt would still return v. It does not block.
func (l *Log) HasVersion(offset ids.Offset, v Version) bool {
	return Version{weak.Make(l.segmentHolding(offset))} == v
}

// segmentHolding returns nil if offset is below the first segment.
func (l *Log) segmentHolding(offset ids.Offset) *segment {
	v := l.view.Load()
	if len(v.segments) == 0 || offset < v.segments[0].base {
		return nil
	}
	return v.segments[v.find(offset)]
}
