package log

import (
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/recordbatch"
)

// blockRange holds consecutive index blocks read from a segment file. A block is the batches between two index
// entries.
type blockRange struct {
	l          *Log
	s          *segment
	ref        *buf.Ref
	data       []byte
	pos        int64        // file position of data
	entries    []indexEntry // the segment's index
	firstBlock int          // index in entries of the first block in data
	// lastBlockCRC is the prefix checksum of the segment's last block. It is known only for a rolled segment.
	lastBlockCRC    uint32
	hasLastBlockCRC bool
	end             ids.Offset // exclusive end of the offsets that data covers
}

func (b *blockRange) empty() bool { return b.ref == nil }

// newOrderChecker returns an orderChecker that expects the first batch of b.
func (b *blockRange) newOrderChecker(s *segment) orderChecker {
	return orderChecker{
		next: s.base + ids.Offset(b.entries[b.firstBlock].rel), epoch: ids.NoEpoch, allowGaps: s.compacted,
	}
}

// blockFits reports whether the index block that contains offset from is at most the given size.
func (l *Log) blockFits(s *segment, from ids.Offset, bytes int) bool {
	size := s.size.Load()
	_, list, err := l.checkpoints.entriesFrom(s, from)
	if err != nil {
		return true // the read will report the error
	}
	i := max(0, floorOffset(list, int64(from-s.base)))
	if i >= len(list) {
		return true
	}
	end := size
	if i+1 < len(list) {
		end = int64(list[i+1].pos)
	}
	return end-int64(list[i].pos) <= int64(bytes)
}

// readBlocks reads about min(budget, maxReadBytes) bytes of complete index blocks, starting with the block that
// contains from and excluding blocks that start at or after limit. The result is empty if the segment has no data
// there. Otherwise the caller must release its ref.
func (l *Log) readBlocks(s *segment, from, limit ids.Offset, budget int) (blockRange, error) {
	sealed := s.isRolled() // load before the size, which is final once the segment is rolled
	size := s.size.Load()  // load before the index, so that the index covers size
	x, entries, err := l.checkpoints.entriesFrom(s, from)
	if err != nil {
		return blockRange{}, err
	}
	b := blockRange{l: l, s: s, entries: entries}
	if len(b.entries) == 0 || size <= segmentHeaderBytes {
		return blockRange{}, nil
	}
	b.firstBlock = max(0, floorOffset(b.entries, int64(from-s.base)))
	b.pos = int64(b.entries[b.firstBlock].pos)
	if b.pos >= size {
		return blockRange{}, nil // the entry was appended after size was loaded
	}
	to := b.chooseEnd(size, limit, min(max(budget, 1), maxReadBytes))
	b.ref = l.shared.Pool.Get(int(to - b.pos))
	b.data = b.ref.Bytes()
	if err := l.readAt(s, b.data, b.pos); err != nil {
		b.ref.Release()
		return blockRange{}, err
	}
	if sealed && to == size {
		b.hasLastBlockCRC, b.lastBlockCRC = true, x.blockCRC
	}
	return b, nil
}

// readAt fills b from a segment's file.
func (l *Log) readAt(s *segment, b []byte, pos int64) error {
	f, err := l.openFile(s)
	if err != nil {
		return err
	}
	defer l.shared.Files.release(&s.h)
	return l.readFile(s, f, b, pos)
}

// readFile fills b from f, the open file of s.
func (l *Log) readFile(s *segment, f vfs.File, b []byte, pos int64) error {
	if cache := f.PageCache(); cache != nil {
		// Check first, because ReadCached starts a disk read after a miss and can return the result of a fast one.
		if !cache.Contains(pos, int64(len(b))) {
			l.shared.Metrics.PageCacheMisses.Inc()
			l.distrustCache(s)
		}
		n := cache.ReadCached(b, pos)
		if len(b) >= minRegionBytes { // smaller reads are always verified
			l.noticeForeignWrite(s, cache)
		}
		if len(b) >= largeReadBytes {
			if n < len(b) {
				l.shared.diskReads <- struct{}{}
				defer func() { <-l.shared.diskReads }()
			}
			defer l.noticeReadAhead(s, cache, pos+int64(len(b)), int64(len(b)))
		}
		if n == len(b) {
			return nil
		}
		b, pos = b[n:], pos+int64(n)
	}
	l.distrustCache(s)
	n, err := f.ReadAt(b, pos)
	if isEOF(err) && n < len(b) {
		return l.corruptionAt(s, pos+int64(n), "unexpected end of file")
	}
	if isEOF(err) {
		return nil
	}
	return err
}

// noticeReadAhead distrusts s if the data after a read of n bytes that ended at end is not cached, because the kernel
// may fetch it without a further miss. The log leaves that to the kernel, which uses larger pages than it would for
// POSIX_FADV_WILLNEED.
func (l *Log) noticeReadAhead(s *segment, cache vfs.PageCache, end, n int64) {
	window := min(min(n, maxReadBytes)*readAheadFactor, s.size.Load()-end)
	if window > 0 && !cache.Contains(end+window-1, 1) {
		l.distrustCache(s)
	}
}

// chooseEnd returns the file position at which a read of about want bytes should stop, and sets b.end to match. It
// rounds up to a block boundary so that no byte is read twice, or down if a multi-block read would exceed
// maxReadBytes.
func (b *blockRange) chooseEnd(size int64, limit ids.Offset, want int) int64 {
	stop := size
	b.end = b.s.endOffset()
	// Exclude blocks that start at or after limit.
	if k := floorOffset(b.entries, int64(limit-b.s.base)-1) + 1; k < len(b.entries) && k > b.firstBlock &&
		int64(b.entries[k].pos) < size {
		stop = int64(b.entries[k].pos)
		b.end = b.s.base + ids.Offset(b.entries[k].rel)
	}
	j := max(floorPosition(b.entries, b.pos+int64(want)), b.firstBlock)
	if int64(b.entries[j].pos) < b.pos+int64(want) || j == b.firstBlock {
		j++ // round up to the end of the block
	}
	if j-b.firstBlock > 1 && j < len(b.entries) && int64(b.entries[j].pos)-b.pos > maxReadBytes {
		j--
	}
	if j < len(b.entries) && int64(b.entries[j].pos) < stop {
		stop = int64(b.entries[j].pos)
		b.end = b.s.base + ids.Offset(b.entries[j].rel)
	}
	return stop
}

// isRolled reports whether the segment no longer accepts appends.
func (s *segment) isRolled() bool { return s.rolled.Load() }

// corruptionAt returns a *CorruptionError for s, and makes later fetches verify s again.
func (l *Log) corruptionAt(s *segment, pos int64, format string, args ...any) error {
	l.distrustCache(s)
	return &CorruptionError{
		Log: l.name, File: offsetName(l.dir, s.base, segmentSuffix), Position: pos, Reason: fmt.Sprintf(format, args...),
		segment: s, repairable: l.replicated != nil && l.replicated() && !s.lost.Load(),
	}
}

// batchIterator iterates over the batches in a blockRange. It verifies framing, offset order and leader epochs, and
// checks each block's position and prefix checksum against the index. The caller runs checkCRC on the batches it
// uses.
type batchIterator struct {
	blockRange
	epochs epochTable
	order  orderChecker

	h     recordbatch.Header
	batch []byte
	at    int // position of batch in data
	err   error

	nextAt     int    // position of the next batch in data
	crc        uint32 // running prefix checksum of the current block
	block      int    // current block, relative to firstBlock
	blockStart int    // position of the current block in data
}

// next advances to the next batch. It returns false at the end, or sets w.err and returns false on corruption.
func (w *batchIterator) next() bool {
	if w.err != nil || w.nextAt >= len(w.data) {
		w.at = w.nextAt
		return false
	}
	w.at = w.nextAt
	pos := w.pos + int64(w.at)
	if k := w.firstBlock + w.block + 1; k < len(w.entries) && pos >= int64(w.entries[k].pos) {
		if pos != int64(w.entries[k].pos) || w.crc != w.entries[k].prevBlockCRC {
			w.fail(w.pos+int64(w.blockStart), errPrefixCRC)
			return false
		}
		w.block, w.blockStart, w.crc = w.block+1, w.at, 0
	}
	h, batch, _, err := recordbatch.Next(w.data[w.at:])
	if err == nil {
		err = w.order.check(pos, &h)
	}
	if err == nil {
		// The epochs begin at the log start offset, so this skips a batch that begins below it, as one can after
		// DeleteRecords. A read can return that batch with intact records and a damaged epoch, until the scrub finds it.
		if e := w.epochs.at(ids.Offset(h.BaseOffset)); e != ids.NoEpoch && e != ids.LeaderEpoch(h.LeaderEpoch) {
			err = errEpochMismatch
		}
	}
	if err != nil {
		if w.s.compacted {
			// Gaps are legal here, so an earlier batch of the block may have a corrupt base offset that seemed valid.
			pos = w.pos + int64(w.blockStart)
		}
		w.fail(pos, err)
		return false
	}
	w.crc = crc32.Update(w.crc, castagnoli, batch[:batchPrefixBytes])
	w.h, w.batch = h, batch
	w.nextAt = w.at + len(batch)
	return true
}

func (w *batchIterator) fail(pos int64, err error) {
	w.err = w.l.corruptionAt(w.s, pos, "%v", err)
}

func (w *batchIterator) checkCRC() error {
	if err := recordbatch.CheckCRC(w.batch); err != nil {
		return w.l.corruptionAt(w.s, w.pos+int64(w.at), "%v", err)
	}
	return nil
}

// checkSkipped verifies a batch that seems to end at or before from, if a gap follows it. In a compacted segment, a
// corrupt last offset would otherwise pass for compaction.
func (w *batchIterator) checkSkipped(from ids.Offset) error {
	if !w.s.compacted {
		return nil
	}
	if h, err := recordbatch.ParseHeader(w.data[w.nextAt:]); err == nil && ids.Offset(h.BaseOffset) <= from {
		return nil
	}
	return w.checkCRC()
}

// finishBlock advances to the end of the current block to verify its prefix checksum.
func (w *batchIterator) finishBlock() {
	block := w.block
	for w.block == block && w.next() {
	}
	if w.err != nil || w.nextAt < len(w.data) {
		return
	}
	want, known := w.lastBlockCRC, w.hasLastBlockCRC
	if k := w.firstBlock + w.block + 1; k < len(w.entries) && w.pos+int64(len(w.data)) == int64(w.entries[k].pos) {
		want, known = w.entries[k].prevBlockCRC, true
	}
	if known && w.crc != want {
		w.fail(w.pos+int64(w.blockStart), errPrefixCRC)
	}
}

// corruptionStart returns the position in data of the corrupt batch or block that stopped the iteration.
func (w *batchIterator) corruptionStart() int {
	var d *CorruptionError
	if errors.As(w.err, &d) {
		return int(d.Position - w.pos)
	}
	return 0
}

// endOffset returns the exclusive end of the offsets that the blocks cover.
func (w *batchIterator) endOffset() ids.Offset { return w.end }
