package log

import (
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// startGap caches the result of StartGap for one log start offset.
type startGap struct{ from, start ids.Offset }

// countGenerationStarts must see every batch of the log.
func (t *producerTable) countGenerationStarts(h *recordbatch.Header) {
	if t.generationStarts++; !h.IsGenerationStart() {
		t.generationStarts = 0
	}
}

// StartGap returns the range of deleted generation-start batches that directly precede the log start offset. A consumer
// in that range has missed no record. The range is known only if there is a producer snapshot at the start offset, as
// there is after retention has emptied the log. Otherwise it is empty. StartGap may read that snapshot.
func (l *Log) StartGap() (from, start ids.Offset) {
	start = ids.Offset(l.start.Load())
	if gap := l.startGap.Load(); gap != nil && gap.start == start {
		return gap.from, start
	}
	b, err := readFileLimited(l.shared.FS, offsetName(l.dir, start, producersSuffix), maxSnapshotBytes)
	if err != nil {
		return start, start
	}
	from, t := start, newProducerTable(1, 1)
	if off, err := t.loadSnapshot(b); err == nil && off == start {
		from -= ids.Offset(t.generationStarts)
	}
	l.startGap.Store(&startGap{from, start})
	return from, start
}
