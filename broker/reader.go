package broker

import (
	"context"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

// AbortedTransaction identifies the records of an aborted Kafka transaction.
type AbortedTransaction = log.AbortedTransaction

// Isolation selects the records that a Reader sees.
type Isolation uint8

const (
	// ReadUncommitted is for Kafka's consumers of that name. They read up to the high watermark.
	ReadUncommitted Isolation = iota
	// ReadStable is for Kafka's read_committed consumers. They read up to the last stable offset, and remove the aborted
	// records themselves with the result of Reader.Aborted.
	ReadStable
	// ReadCommitted is for native readers and queues. They get the last stable offset as the high watermark, and an empty
	// batch in place of each aborted one.
	ReadCommitted
)

// Reader is a Shard as one kind of consumer sees it. It is a small comparable value, and is safe for concurrent use.
//
// Kafka's consumers do not see generation-start batches: reads skip them, and the high watermark stays below them until
// a record follows. Some clients would deliver them to the application, and others would never reach the end of a log
// that ends in one. Only logs that were written without dense offsets have them.
type Reader struct {
	*Shard
	Isolation Isolation
	// TrustCache and Regions apply to Read, except with ReadCommitted; see replica.ReadOptions.
	TrustCache, Regions bool
	// NoWait makes Read return a *DownloadPending instead of waiting for the object store.
	NoWait bool
}

// Committed returns the Reader for ReadCommitted.
func (s *Shard) Committed() Reader { return Reader{Shard: s, Isolation: ReadCommitted} }

// CommittedNoWait is like Committed, with NoWait.
func (s *Shard) CommittedNoWait() Reader {
	return Reader{Shard: s, Isolation: ReadCommitted, NoWait: true}
}

// End returns the first offset in b, a result of Bounds, that v may not read.
func (v Reader) End(b Bounds) ids.Offset {
	if v.Isolation == ReadUncommitted {
		return b.HighWatermark
	}
	return b.LastStable
}

// generationRun is the range [from, end) of the consecutive generation-start batches that precede a high watermark.
type generationRun struct {
	from, end ids.Offset
	epoch     ids.LeaderEpoch // of the batch before end; the rest of this epoch has no generation start
}

// Bounds is like Shard.Bounds, but may read the log once per leader epoch.
func (v Reader) Bounds() Bounds {
	b := v.Shard.Bounds()
	if v.Isolation == ReadCommitted {
		b.HighWatermark = b.LastStable
	} else if end := v.recordsEnd(b, b.HighWatermark); b.LastStable >= end {
		b.LastStable, b.HighWatermark = end, end
	} else {
		b.LastStable, b.HighWatermark = v.recordsEnd(b, b.LastStable), end
	}
	return b
}

// InDeletedGap reports whether from is below the log start offset, but only generation starts were deleted at and after
// it. A consumer that has read all records of an idle shard waits before those batches.
func (v Reader) InDeletedGap(from ids.Offset) bool {
	// The local start of a tiered shard can be above the log start offset. The offsets in between are not deleted.
	// It can also be below, because a deletion reaches the metadata first. StartGap does not describe those offsets.
	if v.log == nil || from >= v.log.Bounds().Start || from >= v.Shard.Bounds().Start {
		return false
	}
	gap, _ := v.log.StartGap()
	return from >= gap
}

// recordsEnd returns hw, which is b's high watermark or last stable offset, less the generation-start batches directly
// before it.
func (v Reader) recordsEnd(b Bounds, hw ids.Offset) ids.Offset {
	// Each of the two offsets has its own cache, so that they do not evict each other while a transaction is open.
	cached := &v.lastRun
	if hw < b.HighWatermark {
		cached = &v.stableRun
	}
	switch run := cached.Load(); {
	case run == nil:
	case hw == run.end:
		return max(run.from, b.LocalStart)
	case hw > run.end && run.epoch == b.Epoch:
		return hw
	}
	run := &generationRun{from: hw, end: hw, epoch: v.EpochAt(hw - 1)}
	// Only the first batch of an epoch can be a generation start.
	for run.from > b.LocalStart && (run.from-1 == b.LocalStart || v.EpochAt(run.from-1) != v.EpochAt(run.from-2)) {
		local := v.term.Reader(replica.ReadOptions{LocalOnly: true})
		chunks, _, err := local.Read(context.Background(), run.from-1, 1, true, nil) // all clients share the result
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

// Wait is like Shard.Wait, but waits for records that v may read. It may raise w.Until and overwrite w.Level.
func (v Reader) Wait(w *Waiter) (waiting bool, err error) {
	if v.Isolation != ReadUncommitted {
		w.Level = replica.Stable
	}
	if v.Isolation != ReadCommitted {
		b := v.Shard.Bounds()
		// If only generation starts would satisfy the wait, the consumer would wake at once and find nothing to read.
		if end := v.End(b); w.Until <= end && w.Until > v.recordsEnd(b, end) {
			w.Until = end + 1
		}
	}
	return v.Shard.Wait(w)
}

// Available is like Shard.Available for the records that v may read.
func (v Reader) Available(from ids.Offset, limit int) int {
	if v.InDeletedGap(from) {
		return limit
	}
	if end := v.End(v.Bounds()); from < end {
		return v.AvailableBelow(from, end, limit)
	}
	return 0
}

// Aborted is replica.Reader.Aborted.
func (v Reader) Aborted(from ids.Offset, chunks []Chunk) ([]AbortedTransaction, error) {
	return v.term.Reader(replica.ReadOptions{}).Aborted(from, chunks)
}

// Read appends the batches that v may read to dst; see replica.Reader.Read.
//
// For a Kafka consumer, it skips leading generation-start batches and stops at a later one. In a deleted gap it returns
// an empty batch that ends at the log start offset, because a consumer advances only when it receives a batch.
func (v Reader) Read(
	ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []Chunk,
) ([]Chunk, int, error) {
	source := v.term.Reader(replica.ReadOptions{
		Stable: v.Isolation != ReadUncommitted, TrustCache: v.TrustCache, Regions: v.Regions, NoWait: v.NoWait,
	})
	if v.Isolation == ReadCommitted {
		return source.ReadCommitted(ctx, from, maxBytes, firstWhole, dst)
	}
	if err := v.term.CheckRead(); err != nil {
		return dst, 0, err
	}
	// Load the start first: retention may delete records after InDeletedGap, and the batch must not cover them.
	if start := v.Shard.Bounds().Start; from < start && v.InDeletedGap(from) {
		batch := recordbatch.Empty(int64(from), int32(start-from), int32(ids.NoEpoch))
		return append(dst, Chunk{Data: batch, Ref: buf.Wrap(batch)}), len(batch), nil
	}
	first := len(dst)
	for {
		all, _, err := source.Read(ctx, from, maxBytes, firstWhole, dst)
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

// DeleteRecords is like Shard.DeleteRecords, but NoOffset means v's high watermark.
func (v Reader) DeleteRecords(ctx context.Context, to ids.Offset) (ids.Offset, error) {
	if to == ids.NoOffset {
		to = v.Bounds().HighWatermark
	}
	return v.Shard.DeleteRecords(ctx, to)
}

// Confirmed reports whether Confirm would succeed immediately.
func (v Reader) Confirmed() bool { return v.term.Confirmed() }
