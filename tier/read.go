package tier

import (
	"cmp"
	"context"
	"errors"
	"io/fs"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

var _ replica.Remote = (*Service)(nil)

// Read implements replica.Remote. It returns batches of one chunk only.
func (s *Service) Read(
	id ids.ShardID, t *metadata.Tier, from ids.Offset, b replica.RemoteLimits, dst []log.Chunk,
) ([]log.Chunk, int, error) {
	p := position{id, t.Generation, from}
	ch := s.cache.find(p)
	if ch == nil {
		return dst, 0, s.downloads.start(p)
	}
	result, next, err := s.cache.read(ch, from, b.End, b.MaxBytes, b.FirstWhole)
	if err != nil {
		if evicted := !s.cache.drop(ch); evicted || errors.Is(err, fs.ErrNotExist) { // its file may have been reused
			return dst, 0, s.downloads.start(p)
		}
		// Another download could fail in the same way without end, so the reader must back off.
		return dst, 0, errcode.Newf(errcode.StorageFailed, "read the cache of the object store: %w", err)
	}
	s.metrics.cacheHits.Inc()
	if len(result.Data) == 0 {
		result.Ref.Release()
		return dst, 0, nil
	}
	if next >= ch.end.offset {
		ch.finished.Store(true) // the cache evicts such a chunk first
	}
	// A lookup or a delayed job needs one batch, and must not download much more.
	if b.MaxBytes > blockBytes && !ch.readAhead.Load() {
		continuesChunk := s.cache.find(p.at(ch.base-1)) != nil
		if (continuesChunk || next > ch.base+(ch.end.offset-ch.base)/2) && !ch.readAhead.Swap(true) {
			s.downloads.readAhead(ch.end, t, s.readAheadChunks, b.LocalStart)
		}
	}
	return append(dst, result), len(result.Data), nil
}

// Download returns nil if the record at offset from is cached. Otherwise it starts the download, and returns the error
// that Read would.
func (s *Service) Download(id ids.ShardID, t *metadata.Tier, from ids.Offset) error {
	if p := (position{id, t.Generation, from}); s.cache.find(p) == nil {
		return s.downloads.start(p)
	}
	return nil
}

// Aborted implements replica.Remote.
func (s *Service) Aborted(id ids.ShardID, t *metadata.Tier, from, end ids.Offset) ([]log.AbortedTransaction, bool) {
	ch := s.cache.find(position{id, t.Generation, from})
	if ch == nil || end > ch.blocks[len(ch.blocks)-1].end {
		return nil, false
	}
	var list []log.AbortedTransaction
	for _, a := range ch.aborted {
		if a.Marker >= from && a.First < end {
			list = append(list, a)
		}
	}
	return list, true
}

// search looks for timestamps among the records that are only in the object store.
type search struct {
	s          *Service
	term       *replica.Term
	bucket     bucket
	start, end ids.Offset
}

// search calls f for the records of a term below its local start, end. It does nothing if their timestamps are all
// below minTimestamp.
func (s *Service) search(
	ctx context.Context, id ids.ShardID, term *replica.Term, end ids.Offset, minTimestamp int64,
	f func(q search, m manifest) error,
) error {
	t := term.Tier()
	if t == nil || t.Start >= end || t.End >= end && t.MaxTimestamp < minTimestamp {
		return nil
	}
	err := s.withLatestTier(position{id, t.Generation, end - 1}, func(t *metadata.Tier) error {
		q := search{s: s, term: term, bucket: s.bucket(id), start: t.Start, end: end}
		m, err := s.cachedManifest(ctx, q.bucket, t)
		if err != nil {
			return err
		}
		return f(q, m)
	})
	if ctx.Err() == nil {
		err = s.readFailed(id, err)
	}
	return readerError(err, t.Start, end)
}

// OffsetForTime is like log.Log.OffsetForTime for the records of a term below its local start, end. It may wait for
// the object store, and returns the errors of replica.Reader.Read.
func (s *Service) OffsetForTime(
	ctx context.Context, id ids.ShardID, term *replica.Term, ts int64, end ids.Offset,
) (found log.TimeOffset, ok bool, err error) {
	err = s.search(ctx, id, term, end, ts, func(q search, m manifest) (err error) {
		found, ok, err = q.firstAt(ctx, m, ts)
		return err
	})
	return found, ok, err
}

// MaxTimestamp is like OffsetForTime, but finds the earliest record with the largest timestamp, if that is at least
// minTimestamp.
func (s *Service) MaxTimestamp(
	ctx context.Context, id ids.ShardID, term *replica.Term, minTimestamp int64, end ids.Offset,
) (found log.TimeOffset, ok bool, err error) {
	err = s.search(ctx, id, term, end, minTimestamp, func(q search, m manifest) error {
		largest, err := q.largest(ctx, m)
		if err == nil && largest >= minTimestamp {
			found, ok, err = q.firstAt(ctx, m, largest)
		}
		return err
	})
	return found, ok, err
}

func (q search) firstAt(ctx context.Context, m manifest, ts int64) (found log.TimeOffset, ok bool, err error) {
	// A record after a gap would make the caller skip the missing ones, so the search ends there.
	next, gapEnd := q.start, q.end
	choose := func(r *pageRef) pageAction {
		switch {
		case next >= q.end:
			return stopWalk
		case r.HasGap || r.MaxTimestamp >= ts:
			return enterPage
		}
		next = r.End
		return skipPage
	}
	walkErr := m.walk(ctx, q.start, choose, func(p part) bool {
		if p.Offset > next || next >= q.end {
			gapEnd = min(gapEnd, p.Offset)
			return false
		}
		if next = p.End; p.MaxTimestamp < ts {
			return true
		}
		found, ok, err = q.firstIn(ctx, &p.entry, ts)
		return err == nil && !ok
	})
	if err = cmp.Or(walkErr, err); err != nil || ok || next >= q.end {
		return found, ok, err
	}
	return found, false, gapError(next, gapEnd)
}

func (q search) firstIn(ctx context.Context, e *entry, ts int64) (found log.TimeOffset, ok bool, _ error) {
	chunks, err := q.chunks(ctx, e)
	for _, c := range chunks {
		if err == nil && !ok && c.MaxTimestamp >= ts {
			err = q.eachRecord(ctx, c, ts, func(r log.TimeOffset) bool {
				found, ok = r, true
				return false
			})
		}
	}
	return found, ok, err
}

// largest returns the largest timestamp, or -1. It may come from a local record of the last object.
func (q search) largest(ctx context.Context, m manifest) (largest int64, _ error) {
	largest = -1
	choose := func(r *pageRef) pageAction {
		switch {
		case r.Offset >= q.end || r.MaxTimestamp <= largest:
			return skipPage
		case r.Offset < q.start || r.End > q.end || r.HasGap: // its maximum may be unknown, or of other records
			return enterPage
		}
		largest = r.MaxTimestamp
		return skipPage
	}
	var partlyDeleted []entry // their own maximum may belong to a deleted record
	err := m.walk(ctx, q.start, choose, func(p part) bool {
		switch {
		case p.Offset < q.start:
			partlyDeleted = append(partlyDeleted, p.entry)
		case p.Offset < q.end:
			largest = max(largest, p.MaxTimestamp)
		}
		return true
	})
	for i := 0; err == nil && i < len(partlyDeleted); i++ {
		largest, err = q.largestIn(ctx, &partlyDeleted[i], largest)
	}
	return largest, err
}

// largestIn returns the largest timestamp of e's remaining records, or largest if that is higher.
func (q search) largestIn(ctx context.Context, e *entry, largest int64) (int64, error) {
	if e.MaxTimestamp <= largest {
		return largest, nil
	}
	chunks, err := q.chunks(ctx, e)
	for j := len(chunks) - 1; j >= 0 && err == nil; j-- {
		if c := chunks[j]; c.Base >= q.start {
			largest = max(largest, c.MaxTimestamp)
		} else if c.MaxTimestamp > largest {
			err = q.eachRecord(ctx, c, largest+1, func(r log.TimeOffset) bool {
				largest = max(largest, r.Timestamp)
				return true
			})
		}
	}
	return largest, err
}

// chunks describes the chunks of an object.
func (q search) chunks(ctx context.Context, e *entry) ([]chunkInfo, error) {
	if e.Bytes <= chunkBytes {
		return []chunkInfo{{Base: e.Offset, End: e.End, MaxTimestamp: e.MaxTimestamp}}, nil
	}
	x, err := q.s.downloads.index(ctx, q.bucket, e)
	if err != nil {
		return nil, err
	}
	return x.chunks, nil
}

// eachRecord calls visit for the remaining records of a chunk whose timestamp is at least ts, until it returns false.
func (q search) eachRecord(ctx context.Context, c chunkInfo, ts int64, visit func(log.TimeOffset) bool) error {
	// The term's reader uses the manifest, so it also gets past a chunk that was replaced or given up.
	reader, more := q.term.Reader(replica.ReadOptions{}), true
	for next := max(c.Base, q.start); more && next < c.End; {
		chunks, _, err := reader.Read(ctx, next, blockBytes, true, nil)
		if deleted, ok := errors.AsType[*errcode.RangeError](err); ok && ids.Offset(deleted.Start) > next {
			next = ids.Offset(deleted.Start)
			continue
		}
		if len(chunks) == 0 {
			return err
		}
		transfer := log.Transfer{Chunks: chunks}
		err = transfer.EachBatch(func(h recordbatch.Header, batch []byte) error {
			if more && h.MaxTimestamp >= ts {
				log.EachTimestamp(&h, batch, next, q.s.opts.MaxDecodedBytes, func(off, stamp int64) bool {
					r := log.TimeOffset{Offset: ids.Offset(off), Timestamp: stamp, Epoch: ids.LeaderEpoch(h.LeaderEpoch)}
					more = stamp < ts || visit(r)
					return more
				})
			}
			next = ids.Offset(h.NextOffset())
			return nil
		})
		transfer.Release()
		if err != nil {
			return err
		}
	}
	return nil
}
