package kafkaproto

import (
	"context"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
)

// Prefetching speeds up consumers that read a log sequentially. While the client processes one response, the
// connection's reader reads and verifies the batches for the next. Prefetched data is charged to the response memory
// budget and is discarded if it is not fetched in time.

const (
	// minPrefetchBytes is the smallest response that can trigger a prefetch.
	minPrefetchBytes = 256 << 10
	// maxPrefetchBytes limits the prefetched data of one connection.
	maxPrefetchBytes = 8 << 20
	// prefetchTTL is how long unused prefetched data is kept.
	prefetchTTL = 250 * time.Millisecond
	// maxPrefetchBackoff is the maximum number of fetches for which prefetching pauses after a prefetch goes unused.
	maxPrefetchBackoff = 64
)

// prefetchState records where a connection's last large fetch ended, to detect sequential reads. The reader owns it.
type prefetchState struct {
	shard   shard
	next    ids.Offset
	skip    uint8 // number of upcoming prefetches to skip
	backoff uint8 // initial value of skip after the last unused prefetch
	unused  bool  // the last prefetch has not been used yet
}

// prefetch holds the batches read in advance for one connection. The goroutine that removes it from conn.prefetched
// owns it.
type prefetch struct {
	parts  []prefetchPart
	chunks []broker.Chunk
	memory *budget.Budget
	charge int64 // bytes acquired from memory
	timer  *time.Timer
}

// prefetchPart describes the prefetched batches of one partition.
type prefetchPart struct {
	shard                shard
	from                 ids.Offset
	firstChunk, endChunk int
	bytes                int
	limit                int        // byte limit of the read
	next                 ids.Offset // offset after the last record
	atEnd                bool       // the read reached the high watermark
}

// find returns the prefetched batches of sh that start at offset from, or nil. The receiver may be nil.
func (a *prefetch) find(sh shard, from ids.Offset) *prefetchPart {
	if a == nil {
		return nil
	}
	for i := range a.parts {
		if p := &a.parts[i]; p.shard == sh && p.from == from {
			return p
		}
	}
	return nil
}

// take moves p's chunks to dst and returns dst and the bytes added. It also reads any later batches that now fit
// within limit.
func (a *prefetch) take(ctx context.Context, p *prefetchPart, limit int, dst []broker.Chunk) ([]broker.Chunk, int) {
	chunks := a.chunks[p.firstChunk:p.endChunk]
	dst = append(dst, chunks...)
	clear(chunks)
	n := p.bytes
	if (p.atEnd || p.limit < limit) && p.shard.Bounds().HighWatermark > p.next {
		more, m, err := p.shard.Read(ctx, p.next, limit-n, false, dst)
		if err == nil { // the next fetch reports a read error
			dst, n = more, n+m
		}
	}
	p.shard = nil
	return dst, n
}

// release releases the unused chunks.
func (a *prefetch) release() {
	for i := range a.chunks {
		a.chunks[i].Ref.Release()
	}
	a.chunks = nil
}

// takePrefetch removes and returns the connection's prefetched data, or nil. Any goroutine may call it.
func (c *conn) takePrefetch() *prefetch {
	if c.prefetched.Load() == nil {
		return nil
	}
	a := c.prefetched.Swap(nil)
	if a != nil {
		a.timer.Stop()
	}
	return a
}

// dropPrefetch discards the connection's prefetched data. Any goroutine may call it.
func (c *conn) dropPrefetch() {
	if a := c.takePrefetch(); a != nil {
		c.discardPrefetch(a)
	}
}

func (c *conn) discardPrefetch(a *prefetch) {
	a.release()
	a.memory.Release(a.charge)
	c.srv.metrics.countPrefetch(false)
}

// maybePrefetch reads the batches that follow f's response if the client is reading sequentially. The reader calls it
// after responding.
func (f *fetchOp) maybePrefetch() {
	c, t := f.conn, &f.conn.prefetchState
	first, total := -1, 0
	for i := range f.parts {
		if f.parts[i].bytes > 0 && first < 0 {
			first = i
		}
		total += f.parts[i].bytes
	}
	if total < minPrefetchBytes || hasRegion(f.chunks) {
		return
	}
	if f.usedPrefetch {
		t.unused, t.backoff = false, 0
	}
	sequential := false
	for i := range f.parts {
		if p := &f.parts[i]; p.bytes > 0 && p.shard == t.shard && p.offset == t.next {
			sequential = true
		}
	}
	t.shard, t.next = f.parts[first].shard, f.parts[first].next
	if !sequential || !t.shouldPrefetch() || c.in.hasBufferedRequest() || c.draining.Load() ||
		c.responseMemoryLow() {
		return
	}
	available := 0
	for i := range f.parts {
		if p := &f.parts[i]; p.bytes > 0 {
			available += p.shard.Available(p.next, max(p.maxBytes, 0))
		}
	}
	a := &prefetch{memory: f.accounts.responses}
	a.charge = acquireUpTo(a.memory, int64(min(available, f.maxBytes, maxPrefetchBytes)), minPrefetchBytes)
	a.fill(f.srv.ctx, f.parts)
	total = 0
	for i := range a.parts {
		total += a.parts[i].bytes
	}
	a.memory.Release(a.charge - int64(total))
	a.charge = int64(total)
	if total == 0 {
		return
	}
	t.unused = true
	a.timer = time.AfterFunc(prefetchTTL, func() {
		if c.prefetched.CompareAndSwap(a, nil) {
			c.discardPrefetch(a)
		}
	})
	c.prefetched.Store(a)
	a.timer.Reset(prefetchTTL) // restart the timer in case it fired before the Store
	if c.closed.Load() {
		c.dropPrefetch()
	}
}

// fill reads the batches that follow each partition's response, up to a.charge bytes in total.
func (a *prefetch) fill(ctx context.Context, parts []fetchPart) {
	left := int(a.charge)
	for i := range parts {
		p := &parts[i]
		// Tiered records have a read-ahead of their own, and a response may take them from only one chunk.
		if p.bytes == 0 || p.maxBytes <= 0 || left <= 0 || p.next < p.bounds.LocalStart {
			continue
		}
		from, n := len(a.chunks), 0
		var err error
		if a.chunks, n, err = p.shard.Read(ctx, p.next, min(left, p.maxBytes), false, a.chunks); err != nil || n == 0 {
			continue // the next fetch reports a read error
		}
		if hasRegion(a.chunks[from:]) { // the next fetch is cheap, and must not find an old region
			for _, c := range a.chunks[from:] {
				c.Ref.Release()
			}
			a.chunks = a.chunks[:from]
			continue
		}
		_, next := scanBatchHeaders(a.chunks[len(a.chunks)-1].Data)
		a.parts = append(a.parts, prefetchPart{
			shard: p.shard, from: p.next, firstChunk: from, endChunk: len(a.chunks), bytes: n,
			limit: min(left, p.maxBytes), next: next, atEnd: next >= p.end(p.shard.Bounds()),
		})
		left -= n
	}
}

// shouldPrefetch reports whether to prefetch now. It backs off exponentially while prefetches go unused.
func (t *prefetchState) shouldPrefetch() bool {
	if t.unused {
		t.unused = false
		t.backoff = min(max(1, 2*t.backoff), maxPrefetchBackoff)
		t.skip = t.backoff
	}
	if t.skip > 0 {
		t.skip--
		return false
	}
	return true
}
