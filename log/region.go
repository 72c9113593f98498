package log

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

const (
	// minRegionBytes is the size below which copying is as cheap as the system calls that a Region needs.
	minRegionBytes = 128 << 10
	// verifiedSeconds is how long a cached block may be sent without verifying it again. It limits the exposure to
	// changes that the log cannot observe, such as another process reading evicted pages back from a faulty disk.
	verifiedSeconds = 300
	// ownWriteTime is how long a write is expected to take at most. A slower one only causes a needless verification.
	ownWriteTime = 250 * time.Millisecond
	// recheckInterval is how long a Region relies on one check that its pages are cached.
	recheckInterval = 10 * time.Millisecond
	// regionFileShare is the divisor of the open file limit that gives the maximum number of unreleased Regions.
	regionFileShare = 4
)

// ErrEvicted is returned by Region.SendTo if the region is no longer in the page cache.
var ErrEvicted = errors.New("log: region was evicted from the page cache")

// Region is a range of whole batches in a segment file that can be sent without copying or verifying it. This process
// recently wrote or verified the batches, and they have stayed in the page cache since. A Region never includes the
// first batch of a leader epoch. See docs/design/storage.md.
//
// A Region keeps its file open, even if the segment is deleted, so the caller must release its Chunk soon. It is not
// safe for concurrent use.
type Region struct {
	// The batches occupy the offsets [Base, End).
	Base, End ids.Offset

	blocks    blockRange // without data
	size      int
	epochs    epochTable
	file      vfs.File
	missedAt  uint32    // the segment's missedAt when the blocks were chosen
	checkedAt time.Time // when the pages were last found in the page cache
}

// Len returns the size of the batches in bytes.
func (r *Region) Len() int { return r.size }

// cacheTime returns the whole seconds since Init, plus one so that 0 can mean never.
func (s *Shared) cacheTime() uint32 { return uint32(s.Now().Sub(s.started)/time.Second) + 1 }

// distrustCache makes every block of s need verification again.
func (l *Log) distrustCache(s *segment) { s.missedAt.Store(l.shared.cacheTime()) }

// noteOwnWrite announces a change of the file of s, so that noticeForeignWrite ignores it.
func (l *Log) noteOwnWrite(s *segment) {
	s.modifiedAt.Store(l.shared.Now().Add(ownWriteTime).UnixMilli())
}

// noticeForeignWrite distrusts s if another process has written to its file since the log last did. Such a write
// changes the cached pages without a cache miss.
func (l *Log) noticeForeignWrite(s *segment, cache vfs.PageCache) {
	if at := cache.ModTime().UnixMilli(); at > s.modifiedAt.Load() {
		l.distrustCache(s) // first, so that no concurrent read passes both checks
		s.modifiedAt.Store(at)
	}
}

// staleTime returns the latest cacheTime at which a verification no longer counts.
func staleTime(missedAt, now uint32) uint32 { return max(missedAt, now-min(now, verifiedSeconds)) }

// findRegion returns the longest run of recently verified blocks that fits the read, or nil if it is too short. The
// run starts at from if possible, and otherwise at the next block.
func (r *reader) findRegion(v *view, s *segment, from ids.Offset, now uint32) *Region {
	if from >= r.regionLimit || s.compacted || r.maxBytes-r.total < minRegionBytes {
		return nil
	}
	_, list, err := r.l.checkpoints.entriesFrom(s, from)
	if err != nil {
		return nil // the copying read reports the error
	}
	epoch := v.epochs.at(from)
	first := floorOffset(list, int64(from-s.base))
	if first < 0 || epoch == ids.NoEpoch {
		return nil
	}
	maxPos := int64(list[first].pos) + int64(r.maxBytes-r.total)
	if s.base+ids.Offset(list[first].rel) < from || v.epochs.at(from-1) != epoch {
		first++
	}
	_, epochEnd := v.epochs.endOf(epoch, r.regionLimit)
	maxRel := int64(min(epochEnd, r.regionLimit) - s.base)
	// The last block is excluded, because no entry marks its end.
	missedAt := s.missedAt.Load()
	end, stale := first, staleTime(missedAt, now)
	for end+1 < len(list) && int64(list[end+1].pos) <= maxPos && int64(list[end+1].rel) <= maxRel &&
		atomic.LoadUint32(&list[end].verifiedAt) > stale {
		end++
	}
	if end == first || list[end].pos-list[first].pos < minRegionBytes {
		return nil
	}
	return &Region{
		Base: s.base + ids.Offset(list[first].rel), End: s.base + ids.Offset(list[end].rel),
		blocks: blockRange{l: r.l, s: s, pos: int64(list[first].pos), entries: list, firstBlock: first},
		size:   int(list[end].pos - list[first].pos), epochs: v.epochs, missedAt: missedAt,
	}
}

// addRegion opens the region's file and adds the region to the result. If that is not possible, it returns false and
// the rest of the read is copied.
func (r *reader) addRegion(region *Region) bool {
	files, s := r.l.shared.Files, region.blocks.s
	if files.regions.Add(1) <= int64(files.limit/regionFileShare) {
		var err error
		if region.file, err = r.l.openFile(s); err == nil {
			if region.file.PageCache() != nil && region.isCached() {
				ref := buf.OnRelease(func() {
					files.release(&s.h)
					files.regions.Add(-1)
				})
				r.dst = append(r.dst, Chunk{Region: region, Ref: ref})
				r.total += region.size
				return true
			}
			files.release(&s.h)
		}
	}
	files.regions.Add(-1)
	r.regionLimit = 0
	return false
}

// isCached reports whether the region is in the page cache. If it is not, all blocks of the segment must be verified
// again, because the kernel's read-ahead may bring any of them back from the disk.
func (r *Region) isCached() bool {
	shared, s := r.blocks.l.shared, r.blocks.s
	now := shared.Now()
	if !r.checkedAt.IsZero() && now.Sub(r.checkedAt) < recheckInterval {
		return true
	}
	if !r.file.PageCache().Contains(r.blocks.pos, int64(r.size)) {
		r.blocks.l.distrustCache(s)
		return false
	}
	r.blocks.l.noticeForeignWrite(s, r.file.PageCache())
	if s.missedAt.Load() != r.missedAt {
		return false
	}
	r.checkedAt = now
	return true
}

// SendTo writes as much of the region as a non-blocking socket accepts in one call, omitting the first skip bytes. It
// returns the number of bytes written, and a socket error such as EAGAIN. After ErrEvicted, the caller must use Load.
func (r *Region) SendTo(socket, skip int) (int, error) {
	if !r.isCached() {
		return 0, ErrEvicted
	}
	n, err := r.file.PageCache().SendTo(socket, r.blocks.pos+int64(skip), r.size-skip)
	r.blocks.l.shared.Metrics.RegionBytes.Add(float64(n))
	return n, err
}

// Load reads and verifies the region's batches. It may wait for the disk. The caller must release both the result and
// the region's own Chunk. Its errors are those of Read.
func (r *Region) Load() (Chunk, error) {
	b, l := r.blocks, r.blocks.l
	b.ref = l.shared.Pool.Get(r.size)
	b.data = b.ref.Bytes()
	w := batchIterator{blockRange: b, epochs: r.epochs, order: b.newOrderChecker(b.s)}
	w.err = l.readFile(b.s, r.file, b.data, b.pos)
	for w.next() {
		w.err = w.checkCRC()
	}
	if w.finishBlock(); w.err != nil {
		b.ref.Release()
		return Chunk{}, l.readError(r.Base, w.err)
	}
	return Chunk{Data: b.data, Ref: b.ref}, nil
}

// markVerified records that the blocks within the file positions [from, to) were verified at cacheTime now.
func (b *blockRange) markVerified(from, to int64, now uint32) {
	for k := b.firstBlock; k+1 < len(b.entries) && int64(b.entries[k+1].pos) <= to; k++ {
		if int64(b.entries[k].pos) >= from {
			atomic.StoreUint32(&b.entries[k].verifiedAt, now)
		}
	}
}
