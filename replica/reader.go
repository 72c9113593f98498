package replica

import (
	"context"
	"errors"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// Reader reads the committed records of a Term. Its calls may wait for the disk, so they must not run on a goroutine
// that serves other shards. A Reader is a small value, needs no Close and is safe for concurrent use.
type Reader struct {
	term *Term
	opts ReadOptions
}

// ReadOptions configures a Reader.
type ReadOptions struct {
	// Stable stops at the last stable offset. The result includes aborted batches; see Reader.Aborted.
	Stable bool
	// TrustCache skips the CRCs of recently verified data in the page cache; see log.Log.ReadRegions.
	TrustCache bool
	// Regions allows chunks that have a log.Region instead of data. It requires TrustCache.
	Regions bool
	// NoWait returns a *DownloadPending instead of waiting for records from the object store.
	NoWait bool
	// LocalOnly treats the records below the local start as deleted.
	LocalOnly bool
}

// Reader returns a Reader whose calls fail once the term has ended.
func (t *Term) Reader(opts ReadOptions) Reader { return Reader{t, opts} }

// Read appends whole batches to dst, starting with the batch that contains or follows offset from and stopping at the
// high watermark or maxBytes. If firstWhole is set, the first batch may exceed maxBytes. Read also returns the number
// of bytes added, which is 0 at or above the high watermark.
//
// It returns an *errcode.RangeError if from is outside the log, and ErrStopped if a failed sync has hidden the
// committed record at from. It may also fail with CorruptBatch, StorageFailed or the error from ctx or Term.Ended. A
// read of a local file cannot be interrupted once it has begun. The caller must release every chunk, even after an
// error.
//
// Below the local start it reads from the object store. A failure there is a StorageFailed error that names the object.
func (r Reader) Read(
	ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []log.Chunk,
) ([]log.Chunk, int, error) {
	for {
		out, n, err := r.tryRead(ctx, from, maxBytes, firstWhole, dst)
		if err == nil || r.opts.NoWait {
			return out, n, err
		}
		pending, ok := errors.AsType[*DownloadPending](err)
		if !ok {
			return out, n, err
		}
		if err := pending.Wait(ctx); err != nil {
			return dst, 0, err
		}
	}
}

// tryRead is Read with ReadOptions.NoWait.
func (r Reader) tryRead(
	ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []log.Chunk,
) (_ []log.Chunk, n int, err error) {
	if err := ctx.Err(); err != nil {
		return dst, 0, err
	}
	t, opts := r.term, r.opts
	v := t.view.load()
	b := t.bounds(v)
	limit := b.HighWatermark
	if opts.Stable {
		limit = b.LastStable
	}
	if opts.LocalOnly {
		b.Start = b.LocalStart
	}
	first := len(dst)
	switch {
	case from < b.Start || from > b.End:
		err = &errcode.RangeError{Requested: int64(from), Start: int64(b.Start), End: int64(b.End)}
	case from < b.LocalStart:
		dst, n, err = r.readRemote(from, limit, maxBytes, firstWhole, dst)
	case from < limit:
		if l, ok := t.r.store.(*log.Log); ok && opts.TrustCache {
			regionLimit := limit
			if !opts.Regions {
				regionLimit = 0
			} else if v.rule.replicated() {
				regionLimit = l.Commit() // a truncation would change pages that a socket still refers to
			}
			dst, n, err = l.ReadRegions(from, limit, regionLimit, maxBytes, firstWhole, dst)
		} else {
			dst, n, err = t.r.store.Read(from, limit, maxBytes, firstWhole, dst)
		}
		if err != nil && errcode.Of(err) == errcode.OffsetOutOfRange && !opts.LocalOnly {
			// The local start has passed from during the read, but the overall start may not have.
			dst, n, err = r.readRemote(from, limit, maxBytes, firstWhole, dst)
		}
	case from < v.hiddenEnd:
		err = ErrStopped // a caller with older bounds would take an empty result for a gap and skip the records
	}
	// Check last: if the term ended during the read, the result may come from another leader's log.
	if cause := t.Ended(); cause != nil {
		release(dst[first:])
		return dst[:first], 0, cause
	}
	return dst, n, err
}

func release(chunks []log.Chunk) {
	for i := range chunks {
		chunks[i].Ref.Release()
	}
	clear(chunks)
}

// yieldBatches calls yield for each batch in chunks that ends after from, and returns the next offset to read.
func yieldBatches(chunks []log.Chunk, from ids.Offset, yield func([]byte) error) (ids.Offset, error) {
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
