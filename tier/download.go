package tier

import (
	"context"
	"maps"
	"sort"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

const (
	// maxLookups limits the concurrent requests for pages and indexes.
	maxLookups = 2 * maxParallelRequests
	// maxDownloads limits the downloads that are waiting, running or have recently failed.
	maxDownloads = 8192
	// downloadBackoff is how long readers get the error of a download before one of them repeats it.
	downloadBackoff = time.Second
	// A failed download is reported for failureMemory after its last attempt, or for damageMemory if an object is missing
	// or corrupt.
	failureMemory = 10 * time.Second
	damageMemory  = time.Minute
	// readAheadChunks is how far the downloads run ahead of a sequential reader.
	readAheadChunks = 4
)

var errTooManyDownloads = errcode.New(errcode.StorageFailed, "too many downloads from the object store are waiting")

// downloader fills the cache. Concurrent requests for the same data share one download, which outlives them.
type downloader struct {
	s        *Service
	requests singleflight.Group
	// buffers limits the memory of running downloads to bufferBytes, unless one alone is larger.
	buffers     *semaphore.Weighted
	bufferBytes int64
	// lookups has a weight of maxLookups.
	lookups *semaphore.Weighted
	rate    *rate.Limiter

	mu        sync.Mutex
	downloads map[position]*download
	running   int
	closed    bool
	wg        sync.WaitGroup
}

// download is the state of the chunk at an offset that a reader has requested.
type download struct {
	pending  *replica.DownloadPending // nil after a failure
	err      error                    // of the last attempt
	public   error                    // err, for readers
	failedAt time.Time
}

// start downloads the chunk at p in the background, unless that is in progress or has just failed. It returns the error
// for the reader.
func (d *downloader) start(p position) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	dl := d.downloads[p]
	switch {
	case d.closed:
		return replica.ErrClosed
	case d.s.opts.Store == nil:
		return errNoStore
	case dl == nil && len(d.downloads) >= maxDownloads:
		return errTooManyDownloads
	case dl == nil:
		dl = new(download)
		d.downloads[p] = dl
	case dl.pending != nil:
		return dl.pending
	case time.Since(dl.failedAt) < downloadBackoff:
		return dl.public
	}
	done, finish := context.WithCancel(context.Background())
	dl.pending = &replica.DownloadPending{Done: done, Previous: dl.public}
	wasDamaged := isDamage(dl.err)
	d.running++
	d.s.metrics.cacheMisses.Inc()
	d.wg.Go(func() {
		defer finish()
		end := p.offset + 1 // of the offsets that a failure affects
		err := d.s.withLatestTier(p, func(t *metadata.Tier) error {
			end = max(end, t.End)
			loc, err := d.locate(d.s.ctx, p, t)
			if err != nil {
				return err
			}
			end = loc.end.offset
			return loc.entry.withOffsets(d.fetchChunk(loc))
		})
		err = d.s.readFailed(p.shard, err)
		if w := d.s.worker(p.shard); w != nil && err == nil && wasDamaged {
			w.reportRecovery()
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		d.running--
		dl.pending, dl.err, dl.public, dl.failedAt = nil, err, readerError(err, p.offset, end), time.Now()
		if err == nil {
			delete(d.downloads, p)
		}
	})
	return dl.pending
}

// readAhead downloads up to n chunks from p on, as far as there are free buffers and the records are not local.
func (d *downloader) readAhead(p position, t *metadata.Tier, n int, localStart ids.Offset) {
	d.mu.Lock()
	defer d.mu.Unlock()
	// A download in advance must not delay one for which a reader waits, or evict a chunk that is being read.
	if d.closed || int64(d.running)*chunkBytes >= d.bufferBytes || d.s.cache.isThrashing() {
		return
	}
	d.wg.Go(func() {
		for ; n > 0 && p.offset < min(t.End, localStart); n-- {
			loc, err := d.locate(d.s.ctx, p, t)
			if err != nil {
				return // a reader that needs the chunk reports that
			}
			d.wg.Go(func() { _ = d.fetchChunk(loc) })
			p = loc.end
		}
	})
}

// failures returns the error of a recently failed download for each shard.
func (d *downloader) failures() map[ids.ShardID]error {
	d.mu.Lock()
	defer d.mu.Unlock()
	errs := map[ids.ShardID]error{}
	for p, dl := range d.downloads {
		if dl.err != nil {
			errs[p.shard] = dl.err
		}
	}
	return errs
}

// forget discards the failures that are old, or whose records have been deleted or downloaded since.
func (d *downloader) forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for p, dl := range d.downloads {
		age := time.Since(dl.failedAt)
		old := age >= damageMemory || age >= failureMemory && kindOf(dl.err) == Failure
		if dl.pending == nil && (old || d.s.isObsolete(p) || d.s.cache.find(p) != nil) {
			delete(d.downloads, p)
		}
	}
}

// forgetFailures discards the failures of a shard.
func (d *downloader) forgetFailures(id ids.ShardID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.downloads, func(p position, dl *download) bool { return p.shard == id && dl.pending == nil })
}

func (d *downloader) close() {
	d.mu.Lock()
	d.closed = true
	d.mu.Unlock()
	d.wg.Wait()
	// A request of cached outlives its callers. No new one begins, because the service's context has ended.
	_ = d.lookups.Acquire(context.Background(), maxLookups)
	d.lookups.Release(maxLookups)
}

// cached returns the page or index with the given full name, and calls read if it is not in the cache.
func cached[T interface{ memoryBytes() int64 }](
	ctx context.Context, d *downloader, name string, read func(context.Context) (T, error),
) (T, error) {
	if v, ok := d.s.cache.get(name).(T); ok {
		return v, nil
	}
	var none T
	// The request uses the service's context, because other callers may be waiting for it too.
	result := d.requests.DoChan(name, func() (any, error) {
		if err := d.lookups.Acquire(d.s.ctx, 1); err != nil {
			return none, replica.ErrClosed
		}
		defer d.lookups.Release(1)
		v, err := read(d.s.ctx)
		if err == nil {
			d.s.cache.put(name, v, v.memoryBytes())
		}
		return v, err
	})
	select {
	case r := <-result:
		v, _ := r.Val.(T)
		return v, r.Err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

func (d *downloader) index(ctx context.Context, b bucket, e *entry) (*index, error) {
	return cached(ctx, d, b.dir+e.name(), func(ctx context.Context) (*index, error) {
		x, err := b.readIndex(ctx, e)
		return x, e.withOffsets(err)
	})
}

// location is where a chunk is stored.
type location struct {
	bucket bucket
	entry  entry
	index  *index // nil for a small object, which has one chunk and is downloaded with its index
	chunk  int
	base   ids.Offset
	end    position
}

// locate finds the chunk that contains p.
func (d *downloader) locate(ctx context.Context, p position, t *metadata.Tier) (*location, error) {
	b := d.s.bucket(p.shard)
	m, err := d.s.cachedManifest(ctx, b, t)
	if err != nil {
		return nil, err
	}
	first, found, err := m.first(ctx, p.offset)
	switch {
	case err != nil:
		return nil, err
	case !found:
		return nil, gapError(p.offset, max(t.End, p.offset+1))
	case first.Offset > p.offset:
		return nil, gapError(p.offset, first.Offset)
	}
	loc := &location{bucket: b, entry: first.entry, base: first.Offset, end: p.at(first.End)}
	if loc.entry.Bytes <= chunkBytes {
		return loc, nil
	}
	if loc.index, err = d.index(ctx, b, &loc.entry); err != nil {
		return nil, err
	}
	chunks := loc.index.chunks
	loc.chunk = sort.Search(len(chunks), func(i int) bool { return chunks[i].End > p.offset })
	loc.base, loc.end.offset = chunks[loc.chunk].Base, min(chunks[loc.chunk].End, loc.entry.End)
	return loc, nil
}

// fetchChunk downloads and verifies a chunk, and puts it into the cache, unless it is there.
func (d *downloader) fetchChunk(loc *location) error {
	name := loc.entry.name()
	_, err, _ := d.requests.Do(loc.bucket.dir+name+"#"+strconv.Itoa(loc.chunk), func() (any, error) {
		if ch := d.s.cache.find(loc.end.at(loc.end.offset - 1)); ch != nil && ch.base <= loc.base {
			return nil, nil
		}
		return nil, d.readChunk(d.s.ctx, loc, d.s.cache.putChunk)
	})
	return err
}

// chunkBuffer fits a chunk that ends with a batch of the default maximum size.
type chunkBuffer [chunkBytes + chunkBytes/4 + blockBytes]byte

var chunkBuffers = sync.Pool{New: func() any { return new(chunkBuffer) }}

// readChunk downloads and verifies a chunk. It passes the batches to use, which must not retain them.
func (d *downloader) readChunk(ctx context.Context, loc *location, use func(ch *chunk, batches []byte)) (err error) {
	b, e, x := loc.bucket, &loc.entry, loc.index
	defer func() { err = b.diagnose(ctx, e.name(), err) }()
	pos, size := int64(0), e.Bytes
	if x != nil {
		pos, size = x.position(loc.chunk), x.chunks[loc.chunk].bytes()
	}
	// Small chunks count as larger, so that the limit applies to the number of requests too.
	weight := min(max(size, chunkBytes/4), d.bufferBytes)
	if d.buffers.Acquire(ctx, weight) != nil {
		return replica.ErrClosed
	}
	defer d.buffers.Release(weight)
	if throttle(ctx, d.rate, size) != nil {
		return replica.ErrClosed
	}
	d.s.opts.Memory.Charge(size)
	defer d.s.opts.Memory.Release(size)
	var data []byte
	if size >= chunkBytes && size <= int64(len(chunkBuffer{})) {
		buffer, _ := chunkBuffers.Get().(*chunkBuffer)
		defer chunkBuffers.Put(buffer)
		data = buffer[:size]
	} else {
		data = make([]byte, size)
	}
	if err := b.readAt(ctx, e.name(), data, pos); err != nil {
		return err
	}
	d.s.metrics.downloadedBytes.Add(float64(size))
	if x == nil {
		indexStart := len(data) - int(e.IndexBytes)
		if x, err = b.parseIndex(data[indexStart:], e); err != nil {
			return err
		}
		data = data[:indexStart]
	}
	info, ch := &x.chunks[loc.chunk], &chunk{base: loc.base, end: loc.end}
	if ch.blocks, ch.aborted, err = parseChunk(data, info); err != nil {
		return withOffsets(b.corrupt(e.name()), info.Base, min(info.End, e.End))
	}
	use(ch, data[:info.BatchBytes])
	return nil
}

// newLimiter returns a token bucket for bytes. A rate of 0 means no limit.
func newLimiter(bytesPerSecond int64) *rate.Limiter {
	if bytesPerSecond <= 0 {
		return rate.NewLimiter(rate.Inf, localReadBytes)
	}
	return rate.NewLimiter(rate.Limit(bytesPerSecond), int(min(bytesPerSecond, localReadBytes)))
}

// throttle waits until l allows n more bytes.
func throttle(ctx context.Context, l *rate.Limiter, n int64) error {
	for ; n > 0 && l.Limit() != rate.Inf; n -= int64(l.Burst()) {
		if err := l.WaitN(ctx, int(min(n, int64(l.Burst())))); err != nil {
			return err
		}
	}
	return nil
}
