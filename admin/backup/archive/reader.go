package archive

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// cachedChunks is the number of chunks that a Reader keeps. The search for markers is usually just ahead of the
// batches.
const cachedChunks = 4

// Reader reads the copy of one log in the order of its offsets. It implements tier.Source, and is not safe for
// concurrent use.
type Reader struct {
	repo   *backup.Repository
	log    *backup.Log
	cached []cachedChunk // oldest first

	// The state of the transactions at the offset scanned.
	scanned ids.Offset
	open    map[int64]ids.Offset // the first offset of each producer's transaction
	aborted []log.AbortedTransaction
}

type cachedChunk struct {
	end     ids.Offset
	batches []byte
}

// NewReader returns a Reader for l.
func NewReader(repo *backup.Repository, l *backup.Log) *Reader {
	return &Reader{repo: repo, log: l, open: map[int64]ids.Offset{}}
}

// Batches returns the rest of the chunk that has offset from, and its end.
func (r *Reader) Batches(ctx context.Context, from ids.Offset) ([]byte, ids.Offset, error) {
	chunks := r.log.ChunksFrom(from)
	if len(chunks) == 0 {
		return nil, 0, fmt.Errorf("the backup is corrupt: log %s ends before offset %d", r.log.ID, from)
	}
	end := chunks[0].End
	i := slices.IndexFunc(r.cached, func(c cachedChunk) bool { return c.end == end })
	if i < 0 {
		batches, err := r.repo.Get(ctx, chunks[0].Object)
		if err != nil {
			return nil, 0, err
		}
		if len(r.cached) == cachedChunks {
			r.cached = slices.Delete(r.cached, 0, 1)
		}
		i, r.cached = len(r.cached), append(r.cached, cachedChunk{end, batches})
	}
	return skipBelow(r.cached[i].batches, from), end, nil
}

// Aborted returns the aborted transactions that overlap the offsets from from to to. It reads ahead until all those
// transactions have ended. The ranges of successive calls must ascend.
func (r *Reader) Aborted(ctx context.Context, from, to ids.Offset) ([]log.AbortedTransaction, error) {
	// A transaction that began before the first range matters only if it has a batch in a later one.
	r.scanned = max(r.scanned, from)
	for r.scanned < to || r.stableBelow(to) < to {
		if r.scanned >= r.log.End {
			r.abortOpen()
			break
		}
		if err := r.scanChunk(ctx); err != nil {
			return nil, err
		}
	}
	r.aborted = slices.DeleteFunc(r.aborted, func(a log.AbortedTransaction) bool { return a.Marker < from })
	return slices.DeleteFunc(slices.Clone(r.aborted), func(a log.AbortedTransaction) bool { return a.First >= to }), nil
}

// abortOpen ends the transactions whose markers the source has lost. A restore aborts all open transactions.
func (r *Reader) abortOpen() {
	for _, id := range slices.Sorted(maps.Keys(r.open)) {
		r.aborted = append(r.aborted, log.AbortedTransaction{ProducerID: id, First: r.open[id], Marker: r.log.End})
	}
	clear(r.open)
}

// stableBelow returns the first offset of the oldest open transaction, or end if that is lower.
func (r *Reader) stableBelow(end ids.Offset) ids.Offset {
	for _, first := range r.open {
		end = min(end, first)
	}
	return end
}

func (r *Reader) scanChunk(ctx context.Context) error {
	batches, end, err := r.Batches(ctx, r.scanned)
	if err != nil {
		return err
	}
	r.scanned = end
	t := log.Transfer{Chunks: []log.Chunk{{Data: batches}}}
	return t.EachBatch(func(h recordbatch.Header, batch []byte) error {
		base := ids.Offset(h.BaseOffset)
		_, isOpen := r.open[h.ProducerID]
		switch m, isMarker := recordbatch.ParseMarker(&h, batch); {
		case isMarker:
			delete(r.open, h.ProducerID)
			if !m.Commit && m.First >= 0 {
				r.aborted = append(r.aborted, log.AbortedTransaction{
					ProducerID: h.ProducerID, First: ids.Offset(m.First), Marker: base, Stable: ids.Offset(m.Stable),
				})
			}
		case h.IsTransactional() && !h.IsControl() && !isOpen && h.RecordCount > 0:
			r.open[h.ProducerID] = base
		}
		return nil
	})
}
