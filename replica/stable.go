package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// EndTransaction describes a transaction marker, for coordinators that do not depend on package log.
type EndTransaction = log.EndTransaction

// OpenTransaction is a transaction that has records but no marker in a shard that this node leads.
type OpenTransaction struct {
	Shard            ids.ShardID
	LeaderEpoch      ids.LeaderEpoch
	ProducerID       int64
	ProducerEpoch    int16
	CoordinatorEpoch int32 // the lowest that the shard accepts in a marker
	Start            ids.Offset
}

// lastStable returns the first offset that readers of committed transactions may not see.
func (r *Replica) lastStable() ids.Offset {
	if r.log == nil {
		return r.readLimit()
	}
	return min(r.readLimit(), r.log.LastStable())
}

// Aborted returns the aborted transactions that overlap chunks, which a stable read returned for offset from. It never
// waits for the object store. Its errors are those of Read, and ErrReadAgain.
func (r Reader) Aborted(from ids.Offset, chunks []log.Chunk) ([]log.AbortedTransaction, error) {
	t, end := r.term, from
	for i := range chunks {
		if region := chunks[i].Region; region != nil {
			end = region.End
		}
		for rest := chunks[i].Data; len(rest) > 0; {
			h, _, tail, err := recordbatch.Next(rest)
			if err != nil {
				return nil, err
			}
			rest = tail
			// Other batches are never aborted, so a read without transactional ones needs no lookup.
			if h.IsTransactional() {
				end = ids.Offset(h.NextOffset())
			}
		}
	}
	if end == from || t.r.log == nil {
		return nil, nil
	}
	list, err := t.r.log.Aborted(from, end)
	// The records came from the object store, or have left the disk since. An empty list would expose the aborted ones,
	// so the read must be repeated if the cache has lost them too.
	if tier := t.Tier(); errcode.Of(err) == errcode.OffsetOutOfRange && tier != nil {
		var cached bool
		if list, cached = t.r.shard.m.opts.Remote.Aborted(t.r.id(), tier, from, end); !cached {
			return nil, ErrReadAgain
		}
		err = nil
	}
	return list, cmp.Or(t.Ended(), err)
}

// ReadCommitted is like Read, but stops at the last stable offset and replaces each aborted batch with an empty batch
// that has the same offsets. Of the Reader's options, it uses only NoWait.
func (r Reader) ReadCommitted(
	ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []log.Chunk,
) ([]log.Chunk, int, error) {
	r.opts = ReadOptions{Stable: true, NoWait: r.opts.NoWait}
	for {
		out, n, err := r.tryReadCommitted(ctx, from, maxBytes, firstWhole, dst)
		if !errors.Is(err, ErrReadAgain) {
			return out, n, err
		}
	}
}

func (r Reader) tryReadCommitted(
	ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []log.Chunk,
) ([]log.Chunk, int, error) {
	first := len(dst)
	dst, n, err := r.Read(ctx, from, maxBytes, firstWhole, dst)
	if err != nil {
		return dst, n, err
	}
	chunks := dst[first:]
	list, err := r.Aborted(from, chunks)
	if err != nil {
		release(chunks)
		return dst[:first], 0, err
	}
	if len(list) == 0 {
		return dst, n, nil
	}
	aborted, data := log.NewAbortedSet(list), make([]byte, 0, n)
	_, err = yieldBatches(chunks, from, func(batch []byte) error {
		h, err := recordbatch.ParseHeader(batch)
		if aborted.Contains(&h) {
			// The empty batch lets a reader advance even if all that it has read is aborted.
			batch = recordbatch.Empty(h.BaseOffset, h.LastOffsetDelta+1, h.LeaderEpoch)
		}
		data = append(data, batch...)
		return err
	})
	release(chunks)
	return append(dst[:first], log.Chunk{Data: data}), len(data), err
}
