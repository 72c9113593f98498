package archive

import (
	"github.com/felixlog/felix/internal/backup"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// Export implements backup.Source.Read for one log. It reads about maxBytes. committed returns the current high
// watermark. The call must not overlap log.Log.AdvanceStart, and should be retried after an error.
func Export(l *log.Log, committed func() ids.Offset, from ids.Offset, maxBytes int) ([]byte, error) {
	if from == ids.NoOffset {
		return exportHead(l, committed)
	}
	purgedEnd, limit := l.PurgedEnd(), committed()
	if from > limit {
		return backup.Seal(backup.Range{OutOfRange: true})
	}
	t, err := l.ReadTransferBelow(from, limit, maxBytes)
	defer t.Release()
	switch {
	case errcode.Of(err) == errcode.OffsetOutOfRange:
		return backup.Seal(backup.Range{OutOfRange: true})
	case err != nil:
		return nil, err
	case t.PurgedEnd != purgedEnd: // the batches may predate the purge
		return Export(l, committed, from, maxBytes)
	}
	// Compaction does not preserve the beginning of epoch 0, so an unknown epoch counts as 0.
	r := backup.Range{
		End: t.End, PurgedEnd: purgedEnd, PreviousEpoch: max(l.EpochAt(from-1), 0), Epoch: max(l.EpochAt(t.End-1), 0),
	}
	if from <= l.Bounds().Start {
		r.PreviousEpoch = ids.NoEpoch
	}
	var batches [][]byte
	removed := t.End - from
	err = t.EachBatch(func(h recordbatch.Header, batch []byte) error {
		batches, removed = append(batches, batch), removed-ids.Offset(h.RecordCount)
		return nil
	})
	if err != nil {
		return nil, err
	}
	if removed > 0 {
		r.SupersededBelow = committed() // only committed records supersede others
	}
	return backup.Seal(r, batches...)
}

func exportHead(l *log.Log, committed func() ids.Offset) (_ []byte, err error) {
	b, state := l.Bounds(), log.StartState{Epoch: ids.NoEpoch}
	if b.Start > 0 { // otherwise there is no need to interrupt compaction
		if state, err = l.StartState(); err != nil {
			return nil, err
		}
	}
	origin := backup.Origin{Start: max(b.Start, state.Base), Base: state.Base, BaseEpoch: state.Epoch}
	return backup.Seal(backup.Head{Origin: origin, Committed: committed(), Bytes: b.SizeBytes}, state.Producers)
}
