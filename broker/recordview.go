package broker

import (
	"context"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

// RecordView is a Shard without its generation-start batches, for Kafka clients. Reads skip these batches, and the high
// watermark stays below them until a record follows. Some clients would deliver them to the application, and others
// would never reach the end of a log that ends in one. Only logs that were written without dense offsets have them.
type RecordView struct {
	*Shard
	// TrustCache and Regions apply to Read; see replica.ReadOptions.
	TrustCache, Regions bool
}

// generationRun is the range [from, end) of the consecutive generation-start batches that precede a high watermark.
type generationRun struct {
	from, end ids.Offset
	epoch     ids.LeaderEpoch // of the batch before end; the rest of this epoch has no generation start
}

// Bounds is like Shard.Bounds, but may read the log once per leader epoch.
func (v RecordView) Bounds() Bounds {
	b := v.Shard.Bounds()
	if end := v.recordsEnd(b, b.HighWatermark); b.LastStable >= end {
		b.LastStable, b.HighWatermark = end, end
	} else {
		b.LastStable, b.HighWatermark = v.recordsEnd(b, b.LastStable), end
	}
	return b
}

// InDeletedGap reports whether from is below the log start offset, but only generation starts were deleted at and after
// it. A consumer that has read all records of an idle shard waits before those batches.
func (v RecordView) InDeletedGap(from ids.Offset) bool {
	if v.log == nil || from >= v.log.Bounds().Start {
		return false
	}
	gap, _ := v.log.StartGap()
	return from >= gap
}

// recordsEnd returns hw, which is b's high watermark or last stable offset, less the generation-start batches directly
// before it.
func (v RecordView) recordsEnd(b Bounds, hw ids.Offset) ids.Offset {
	cached := &v.lastRun
	if hw < b.HighWatermark {
		cached = &v.stableRun
	}
	switch run := cached.Load(); {
	case run == nil:
	case hw == run.end:
		return max(run.from, b.Start)
	case hw > run.end && run.epoch == b.Epoch:
		return hw
	}
	run := &generationRun{from: hw, end: hw, epoch: v.EpochAt(hw - 1)}
	// Only the first batch of an epoch can be a generation start.
	for run.from > b.Start && (run.from-1 == b.Start || v.EpochAt(run.from-1) != v.EpochAt(run.from-2)) {
		chunks, _, err := v.Shard.Read(context.Background(), run.from-1, 1, true, nil) // all clients share the result
		kept, n, resume := cutAtGenerationStart(chunks)
		releaseChunks(kept)
		if err != nil {
			return run.from // the consumer's read reports the error
		}
		if n > 0 || resume != run.from {
			break
		}
		run.from--
	}
	cached.Store(run)
	return run.from
}

// Wait is like Shard.Wait, but generation-start batches do not satisfy w. It may raise w.Until.
func (v RecordView) Wait(w *Waiter) (waiting bool, err error) {
	if b := v.Shard.Bounds(); w.Until <= b.HighWatermark && w.Until > v.recordsEnd(b, b.HighWatermark) {
		w.Until = b.HighWatermark + 1
	}
	return v.Shard.Wait(w)
}

// Available is like Shard.Available, but returns 0 if only generation-start batches remain.
func (v RecordView) Available(from ids.Offset, limit int) int {
	if v.InDeletedGap(from) {
		return limit
	}
	if from >= v.Bounds().HighWatermark {
		return 0
	}
	return v.Shard.Available(from, limit)
}

// Read is like Shard.Read, but skips leading generation-start batches and stops at a later one. In a deleted gap it
// returns an empty batch that ends at the log start offset, because a consumer advances only when it receives a batch.
func (v RecordView) Read(
	ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []Chunk,
) ([]Chunk, int, error) {
	return v.read(ctx, replica.ReadOptions{}, from, maxBytes, firstWhole, dst)
}

func (v RecordView) read(
	ctx context.Context, opts replica.ReadOptions, from ids.Offset, maxBytes int, firstWhole bool, dst []Chunk,
) ([]Chunk, int, error) {
	if err := v.term.CheckRead(); err != nil {
		return dst, 0, err
	}
	// Load the start first: retention may delete records after InDeletedGap, and the batch must not cover them.
	if start := v.Shard.Bounds().Start; from < start && v.InDeletedGap(from) {
		batch := recordbatch.Empty(int64(from), int32(start-from), int32(ids.NoEpoch))
		return append(dst, Chunk{Data: batch, Ref: buf.Wrap(batch)}), len(batch), nil
	}
	first := len(dst)
	opts.TrustCache, opts.Regions = v.TrustCache, v.Regions
	for {
		all, _, err := v.term.Reader(opts).Read(ctx, from, maxBytes, firstWhole, dst)
		kept, n, resume := cutAtGenerationStart(all[first:])
		if dst = all[:first+len(kept)]; err != nil || n > 0 || resume == ids.NoOffset {
			return dst, n, err
		}
		from = resume
	}
}

// cutAtGenerationStart returns the batches before the first generation start and their size, and releases the rest.
// resume is the offset after the generation start, or NoOffset if there is none.
func cutAtGenerationStart(chunks []Chunk) (kept []Chunk, bytes int, resume ids.Offset) {
	for i := range chunks {
		c := &chunks[i]
		for rest := c.Data; len(rest) > 0; {
			h, _, tail, err := recordbatch.Next(rest)
			if err != nil {
				break // the log has verified the framing
			}
			if h.IsGenerationStart() {
				if c.Data = c.Data[:len(c.Data)-len(rest)]; len(c.Data) > 0 {
					bytes += len(c.Data)
					i++
				}
				releaseChunks(chunks[i:])
				return chunks[:i], bytes, ids.Offset(h.NextOffset())
			}
			rest = tail
		}
		bytes += c.Len() // a region has no generation start
	}
	return chunks, bytes, ids.NoOffset
}

func releaseChunks(chunks []Chunk) {
	for i := range chunks {
		chunks[i].Ref.Release()
	}
	clear(chunks)
}

// DeleteRecords is like Shard.DeleteRecords, but NoOffset means the view's high watermark.
func (v RecordView) DeleteRecords(ctx context.Context, to ids.Offset) (ids.Offset, error) {
	if to == ids.NoOffset {
		to = v.Bounds().HighWatermark
	}
	return v.Shard.DeleteRecords(ctx, to)
}

// Confirmed reports whether Confirm would succeed immediately.
func (v RecordView) Confirmed() bool { return v.term.Confirmed() }

// NeedsWait reports whether the producer must not be acknowledged before a Wait at r.Level.
func (r *AppendResult) NeedsWait() bool { return r.NeedsSync || r.Level != replica.Local }
