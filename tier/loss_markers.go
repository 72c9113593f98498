package tier

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// minScannedChunks is how far the search for open transactions goes before it relies on times.
	minScannedChunks = 64
	// transactionMargin is added to the longest timeout, for late aborts and for clocks that differ.
	transactionMargin = time.Hour
)

// gapMarker is a transaction marker with its offset.
type gapMarker struct {
	recordbatch.Marker
	offset ids.Offset
}

// markerScan goes backward from a gap, and finds the transactions whose markers may have been in it.
type markerScan struct {
	gap     Range
	seen    map[int64]bool // the producers whose last batch before the gap has been passed
	aborts  map[ids.Offset]gapMarker
	commits []recordbatch.Marker
	// stable is the highest last stable offset in the markers before the gap, or 0. No open transaction begins below it.
	stable ids.Offset
}

// lostMarkers returns the markers that must take the place of those in gap, in the order of their offsets. Readers of
// the store do not need them, because each chunk lists its aborted transactions. A backup or a mirror has only the
// batches, and would give a transaction without a marker the outcome of its producer's next one.
func (p *pass) lostMarkers(ctx context.Context, m manifest, gap Range) ([]gapMarker, error) {
	s := &markerScan{gap: gap, seen: map[int64]bool{}, aborts: map[ids.Offset]gapMarker{}}
	m = m.withoutDamagedPages(func(*pageRef, error) {})
	var nearest entry
	reach := p.s.opts.MaxTransactionTimeout + transactionMargin
	for end, n := gap.Start, 0; end > max(p.tier.Start, s.stable); n++ {
		e, found, err := m.first(ctx, end-1)
		if err != nil {
			return nil, err
		}
		if !found || e.base >= end {
			break // another gap
		}
		if n == 0 {
			nearest = e.entry
		}
		// Without this limit, a partition that has no transactions would be read in full.
		if s.stable == 0 && n >= minScannedChunks && e.precedes(&nearest, reach) {
			break
		}
		if end, err = s.scanChunk(ctx, p.bucket.bucket, &e, end); err != nil && !isDamage(err) {
			return nil, err
		}
	}
	return s.markers(), nil
}

// precedes reports whether e is more than d older than later. Producers choose the timestamps, and an outage delays
// uploads, so both times must show it.
func (e *entry) precedes(later *entry, d time.Duration) bool {
	return later.Created-e.Created > d.Milliseconds() && later.newestTime()-e.newestTime() > d.Milliseconds()
}

// scanChunk scans the chunk of e that has the offset before end. It returns the offset below which the scan continues.
func (s *markerScan) scanChunk(ctx context.Context, b bucket, e *part, end ids.Offset) (ids.Offset, error) {
	x, err := b.readIndex(ctx, &e.entry)
	if err != nil {
		return e.base, err
	}
	i := slices.IndexFunc(x.chunks, func(c chunkInfo) bool { return c.End >= end })
	if i < 0 {
		return e.base, nil
	}
	c := &x.chunks[i]
	base, data := max(c.Base, e.base), make([]byte, c.bytes())
	if err := b.readAt(ctx, e.name(), data, x.position(i)); err != nil {
		return base, err
	}
	_, aborted, err := parseChunk(data, c)
	if err != nil {
		return base, b.corrupt(e.name())
	}
	last := map[int64]recordbatch.Header{}
	t := log.Transfer{Chunks: []log.Chunk{{Data: data[:c.BatchBytes]}}}
	err = t.EachBatch(func(h recordbatch.Header, batch []byte) error {
		if m, ok := recordbatch.ParseMarker(&h, batch); ok && ids.Offset(h.BaseOffset) < end {
			s.stable = max(s.stable, ids.Offset(m.Stable))
		}
		if h.IsTransactional() && h.HasProducer() && ids.Offset(h.BaseOffset) < end && !s.seen[h.ProducerID] {
			last[h.ProducerID] = h
		}
		return nil
	})
	for _, id := range slices.Sorted(maps.Keys(last)) {
		s.add(last[id], aborted)
	}
	return base, err
}

// add notes a producer's last batch before the gap. aborted is the list of that batch's chunk.
func (s *markerScan) add(h recordbatch.Header, aborted []log.AbortedTransaction) {
	s.seen[h.ProducerID] = true
	if h.IsControl() {
		return
	}
	m := recordbatch.Marker{ProducerID: h.ProducerID, ProducerEpoch: h.ProducerEpoch, First: h.BaseOffset}
	off := ids.Offset(h.BaseOffset)
	i := slices.IndexFunc(aborted, func(a log.AbortedTransaction) bool {
		return a.ProducerID == h.ProducerID && a.First <= off && off < a.Marker
	})
	switch {
	case i < 0:
		// Only decided transactions are uploaded, so this one has committed. If it continues after the gap, a further
		// commit marker changes nothing for a reader.
		m.Commit = true
		s.commits = append(s.commits, m)
	case s.gap.Start <= aborted[i].Marker && aborted[i].Marker < s.gap.End:
		// An abort marker must keep its offset. An earlier one would reveal the transaction's later records.
		m.First, m.Stable = int64(aborted[i].First), int64(aborted[i].Stable)
		s.aborts[aborted[i].Marker] = gapMarker{m, aborted[i].Marker}
	}
}

// markers gives the commit markers the first free offsets of the gap.
//
// A marker takes an offset, so a gap with fewer offsets than open transactions leaves some out. Nothing shows which
// transaction has really lost its marker. If that one is left out, a backup or a mirror gives it the outcome of its
// producer's next transaction.
func (s *markerScan) markers() []gapMarker {
	all := slices.Collect(maps.Values(s.aborts))
	for off, commits := s.gap.Start, s.commits; off < s.gap.End && len(commits) > 0; off++ {
		if _, taken := s.aborts[off]; !taken {
			all, commits = append(all, gapMarker{commits[0], off}), commits[1:]
		}
	}
	slices.SortFunc(all, func(a, b gapMarker) int { return cmp.Compare(a.offset, b.offset) })
	return all
}
