package log

import (
	"os"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/recordbatch"
)

// loadProducers restores the producer state as of the end of the sealed segments. It loads the newest usable snapshot
// and replays any sealed batches after it.
func (r *recovery) loadProducers() error {
	at := r.order.next
	from := r.files[0].base // a snapshot at this offset covers segments deleted by retention
	for i := len(r.snapshots) - 1; i >= 0; i-- {
		if off := r.snapshots[i]; off > at || off < from {
			continue
		}
		b, err := readFileLimited(r.fs, r.path(r.snapshots[i], producersSuffix), maxSnapshotBytes)
		if vfs.IsExhausted(err) {
			return err // the snapshot may be the only record of some producers
		}
		if err != nil {
			continue
		}
		t := newProducerTable(r.recoveryInput.producers, r.batches)
		if off, err := t.loadSnapshot(b); err == nil && off == r.snapshots[i] {
			r.recoveredState.producers, from = t, off
			break
		}
	}
	if from == at {
		return nil
	}
	r.producersRebuilt = true
	for _, s := range r.segments {
		if s.endOffset() <= from {
			continue
		}
		if err := r.replayProducers(s, from); err != nil {
			return err
		}
	}
	return nil
}

// replayProducers applies a sealed segment's batches at or after from to the producer state. It is needed only if a
// snapshot is missing.
func (r *recovery) replayProducers(s *segment, from ids.Offset) error {
	name := r.path(s.base, segmentSuffix)
	file, err := r.fs.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	c := orderChecker{next: s.base, epoch: ids.NoEpoch, allowGaps: s.compacted}
	good, bad, err := scanFile(file, s.size.Load(), &c, func(_ int64, h *recordbatch.Header, batch []byte) error {
		if ids.Offset(h.BaseOffset) < from {
			return nil
		}
		r.recoveredState.producers.countGenerationStarts(h)
		if h.HasProducer() {
			r.recoveredState.producers.apply(h, batch, r.now)
		}
		return nil
	})
	r.scanned += good
	if err == nil && bad != nil {
		err = r.corruptionAt(name, bad.suspect, "%v", bad.reason)
	}
	return err
}
