package broker

import (
	"context"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// scanBytes is the read size used by Scan. A larger batch is read whole.
const scanBytes = 1 << 20

// AppendInternal appends a batch built by a local coordinator to an internal shard, bypassing validation, quotas and
// the publish queue. It may modify batch. It returns the batch's base offset and the offset after its last record.
//
// The batch may not be committed yet: call Commit, then Wait for next. The errors are those of
// replica.Replica.Append.
func (s *Shard) AppendInternal(batch []byte) (base, next ids.Offset, err error) {
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		return 0, 0, err
	}
	res, err := s.replica.Append(log.AppendInput{Batch: batch, Origin: log.OriginCoordinator, Header: h})
	return res.Base, res.Next, err
}

// Scan calls yield for every batch that is in the log at the time of the call, including uncommitted ones.
// Coordinators use it to rebuild their state. The batch is valid only until yield returns. Scan stops at the first
// error from ctx, yield or the log.
func (s *Shard) Scan(ctx context.Context, yield func(batch []byte) error) error {
	b := s.log.Bounds()
	var chunks []Chunk
	for from := b.Start; from < b.End; {
		if err := ctx.Err(); err != nil {
			return err
		}
		var n int
		var err error
		if chunks, n, err = s.log.Read(from, b.End, scanBytes, true, chunks[:0]); err != nil {
			return err
		}
		if n == 0 {
			return nil // compaction removed the remaining records
		}
		from, err = yieldBatches(chunks, from, yield)
		for i := range chunks {
			chunks[i].Ref.Release()
			chunks[i] = Chunk{}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// yieldBatches calls yield for each batch in chunks that ends after from, and returns the next offset to read.
func yieldBatches(chunks []Chunk, from ids.Offset, yield func([]byte) error) (ids.Offset, error) {
	for i := range chunks {
		for rest := chunks[i].Data; len(rest) > 0; {
			h, batch, tail, err := recordbatch.Next(rest)
			if err != nil {
				return from, err
			}
			rest = tail
			if next := ids.Offset(h.NextOffset()); next > from {
				if err := yield(batch); err != nil {
					return from, err
				}
				from = next
			}
		}
	}
	return from, nil
}
