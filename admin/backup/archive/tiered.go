package archive

import (
	"cmp"
	"context"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

// tieredLog presents both tiers of a shard as one Log, so that a backup needs nothing from the shard's object store.
type tieredLog struct {
	replica.TieredLog
	ctx context.Context //nolint:containedctx // scoped to one export
}

// Bounds implements Log.
func (l tieredLog) Bounds() log.Bounds {
	b := l.Local().Bounds()
	b.Start = l.Term.Bounds().Start
	if t := l.Tier(); t != nil {
		b.SizeBytes += t.Bytes
	}
	return b
}

// PurgedEnd implements Log.
func (l tieredLog) PurgedEnd() ids.Offset { return l.Local().PurgedEnd() }

// Read implements Log.
func (l tieredLog) Read(
	from, limit ids.Offset, maxBytes int, firstWhole bool, dst []log.Chunk,
) ([]log.Chunk, int, error) {
	chunks, _, err := l.Reader(replica.ReadOptions{}).Read(l.ctx, from, maxBytes, firstWhole, nil)
	total := 0
	for _, c := range chunks {
		n := 0
		for n < len(c.Data) {
			h, batch, _, err := recordbatch.Next(c.Data[n:])
			if err != nil || ids.Offset(h.NextOffset()) > limit {
				break
			}
			n += len(batch)
		}
		if n == 0 || err != nil {
			c.Ref.Release()
			continue
		}
		c.Data = c.Data[:n]
		dst, total = append(dst, c), total+n
	}
	return dst, total, err
}

// ReadTransferBelow implements Log.
func (l tieredLog) ReadTransferBelow(from, limit ids.Offset, maxBytes int) (log.Transfer, error) {
	t, err := l.Local().ReadTransferBelow(from, limit, maxBytes)
	b := l.Term.Bounds()
	if errcode.Of(err) != errcode.OffsetOutOfRange || b.Start == b.LocalStart {
		return t, err
	}
	t = log.Transfer{From: from, End: from, Start: b.Start, PurgedEnd: l.PurgedEnd()}
	if t.Chunks, _, err = l.Read(max(from, b.Start), limit, maxBytes, true, nil); err != nil {
		return log.Transfer{}, err
	}
	first := b.Start
	err = t.EachBatch(func(h recordbatch.Header, _ []byte) error {
		first, t.End = min(first, ids.Offset(h.BaseOffset)), ids.Offset(h.NextOffset())
		return nil
	})
	if err == nil && from < first {
		err = &errcode.RangeError{Requested: int64(from), Start: int64(b.Start), End: int64(b.End)}
	}
	if err != nil {
		t.Release()
		return log.Transfer{}, err
	}
	return t, nil
}

// StartState implements Log. Below the local start it has no producers. A restore finds them again in their batches.
func (l tieredLog) StartState() (st log.StartState, err error) {
	if b := l.Term.Bounds(); b.Start == b.LocalStart {
		err = l.ReadLog(func(local *log.Log, _ func() ids.Offset) (err error) {
			st, err = local.StartState()
			return err
		})
		if err != nil || st.Base <= l.Term.Bounds().Start {
			return st, err
		}
		// The local start has risen meanwhile. A backup that began there would lack the tiered records.
	}
	b := l.Term.Bounds()
	chunks, _, err := l.Read(b.Start, b.HighWatermark, 1, true, nil)
	first := log.Transfer{Chunks: chunks}
	defer first.Release()
	base := b.Start
	err = cmp.Or(err, first.EachBatch(func(h recordbatch.Header, _ []byte) error {
		base = min(base, ids.Offset(h.BaseOffset))
		return nil
	}))
	return log.StartStateAt(base, ids.NoEpoch), err
}
