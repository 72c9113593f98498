package log

import (
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// Compaction drops aborted records immediately. It treats a marker like a tombstone once no batch of its transaction is
// left: one pass sets the marker's delete horizon, and a pass after that time drops it (KIP-534).

// retainBatch records that the data batch h stays in the log, so that its marker must stay too.
func (c *cleaner) retainBatch(h *recordbatch.Header) {
	if h.IsTransactional() {
		c.retained[h.ProducerID] = h.BaseOffset
	}
}

// markerAction returns whether a control batch should get a delete horizon or be dropped. The cleaner must have visited
// all earlier batches.
func (c *cleaner) markerAction(h *recordbatch.Header, batch []byte) (setHorizon, drop bool) {
	m, ok := recordbatch.ParseMarker(h, batch)
	last, retained := c.retained[h.ProducerID]
	// Without its marker, a batch that stays would look like an open transaction. A batch below m.First belongs to an
	// earlier transaction, and First is -1 if this one has no records.
	needed := retained && m.First >= 0 && last >= m.First
	// The last batch of a pass and the first of a leader epoch stay too; see keepsHeader and startsEpoch.
	if !ok || needed || ids.Offset(h.NextOffset()) >= c.mapEnd || c.l.startsEpoch(h) {
		return false, false
	}
	horizon, has := h.DeleteHorizon()
	return !has, has && c.mayPurge(ids.Offset(h.BaseOffset), horizon) && !c.l.fencesProducer(h)
}

// appendControlBatch appends batch to dst, unless it is an expired marker.
func (c *cleaner) appendControlBatch(dst []byte, h *recordbatch.Header, batch []byte) (_ []byte, err error) {
	switch setHorizon, drop := c.markerAction(h, batch); {
	case drop:
		c.purgedEnd = max(c.purgedEnd, ids.Offset(h.NextOffset()))
	case setHorizon:
		horizon := c.newHorizon()
		dst, _, err = recordbatch.Rebuild(dst, batch, recordbatch.RebuildOptions{DeleteHorizon: horizon})
	default:
		dst = append(dst, batch...)
	}
	return dst, err
}

// fencesProducer reports whether the marker h may be the only batch with its producer's current epoch. Without that
// marker, a replica that rebuilds its producer state from the batches would accept the producer's older epochs.
func (l *Log) fencesProducer(h *recordbatch.Header) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.producers.byID[h.ProducerID]
	return p != nil && p.epoch == h.ProducerEpoch && len(p.recent) == 0
}
