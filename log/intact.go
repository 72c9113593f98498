package log

import (
	"errors"
	"hash/crc32"
	"math"
	"os"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/recordbatch"
)

// errStopVisit ends an iteration over batches early.
var errStopVisit = errors.New("no more batches are needed")

// IntactReader reads the batches of a log that may be damaged, as the input of a SegmentRepair. The zero value is
// ready to use. It is not safe for concurrent use.
type IntactReader struct {
	// Where the last scan found a batch. Without it, each read of a segment that has no index would start over.
	identity uint32
	offset   ids.Offset
	pos      int64
}

// Read returns about maxBytes of batches, from the one that contains from up to the next damage or the end of its
// segment. All are verified, except for a first one that starts below from. The result has End == From if the records
// at from are damaged or absent, and need not be released.
// l is the open log, or nil. Read also searches the result of SetAside. It fails only for lack of resources.
func (r *IntactReader) Read(opts Options, l *Log, from ids.Offset, maxBytes int) (t Transfer, err error) {
	if l != nil {
		cleanEnd := l.CleanEnd() // before the read, and the purged end after it, so that both hold for the result
		t, err = r.read(l, from, maxBytes, true)
		t.CleanEnd, t.PurgedEnd = cleanEnd, l.PurgedEnd()
	} else {
		t, err = r.readDirectory(opts, from, maxBytes)
		t.PurgedEnd = opts.Shared.Journal.Get(opts.Shard).PurgedEnd
		t.CleanEnd = t.PurgedEnd
	}
	if t.End == from && !vfs.IsExhausted(err) {
		opts.Dir += discardedSuffix
		t, err = r.readDirectory(opts, from, maxBytes)
		t.PurgedEnd, _ = lastNamedOffset(opts.Shared.FS, opts.Dir, purgedSuffix, math.MaxInt64)
		t.CleanEnd = max(0, t.PurgedEnd)
		if t.PurgedEnd == ids.NoOffset {
			t.PurgedEnd = t.CompactedEnd // SetAside could not record it, so assume the worst
		}
	}
	if vfs.IsExhausted(err) {
		return Transfer{}, err
	}
	return t, nil
}

// readDirectory reads from a log that is not open.
func (r *IntactReader) readDirectory(opts Options, from ids.Offset, maxBytes int) (Transfer, error) {
	l, none := detached(opts), Transfer{From: from, End: from}
	base, err := lastNamedOffset(l.shared.FS, l.dir, segmentSuffix, from)
	if err != nil || base == ids.NoOffset {
		return none, err
	}
	rec := newRecovery(l.recoveryInput())
	f, err := rec.readSegmentHeader(base)
	if err != nil {
		return none, err
	}
	s, epochs := segmentFromFile(&f), epochTable(nil)
	s.size.Store(f.size)
	s.setEnd(math.MaxInt64)
	head, x, err := readIndexFile(l.shared.FS, rec.path(base, indexSuffix))
	// A sealed segment becomes active again if a crash loses the next one. It may then have batches after head.end.
	if err == nil && head.describes(&f) && from < head.end {
		// Without a header, gaps must be assumed to be legal. The index's checksums verify them.
		s.compacted, epochs = s.compacted || f.headerErr != nil, head.epochs
		s.idx.Store(x)
		s.rolled.Store(true)
		s.size.Store(head.fileBytes)
		s.setEnd(head.end)
	}
	l.end.Store(s.end.Load())
	l.view.Store(&view{segments: []*segment{s}, epochs: epochs})
	defer l.shared.Files.retire(&s.h)
	return r.read(l, from, maxBytes, false)
}

// describes reports whether the index was written for f, as far as f's header can show that.
func (h *indexHeader) describes(f *segmentFile) bool {
	return h.base == f.base && (f.headerErr != nil || h.identity == f.identity)
}

// read reads from the segment of l that contains from. If l is open, it reports the damage that it finds.
func (r *IntactReader) read(l *Log, from ids.Offset, maxBytes int, open bool) (t Transfer, err error) {
	t = Transfer{From: from, End: from}
	v := l.view.Load()
	if len(v.segments) == 0 || from < v.segments[0].base || from >= v.segments[v.find(from)].endOffset() {
		return t, nil
	}
	s := v.segments[v.find(from)]
	if open {
		_, _ = l.loadIndex(s) // a scan does without it
	}
	// A scan takes gaps for damage, so a compacted segment needs an index. An open log rebuilds a missing one.
	if s.idx.Load() != nil || open && s.compacted {
		if err = l.readIndexed(s, &t, maxBytes); err != nil {
			err = l.readIndexed(s, &t, 1) // an I/O error fails a read as a whole
		}
		if open {
			l.noteUnreadable(s, err)
		}
		if err != nil && s.compacted {
			err = l.readDamagedBlock(s, &t)
		}
		if err == nil || s.compacted {
			return t, err
		}
	}
	err = r.scan(l, s, v.epochs, &t, maxBytes)
	return t, err
}

// readIndexed fills t by means of an ordinary read.
func (l *Log) readIndexed(s *segment, t *Transfer, maxBytes int) error {
	rd := reader{l: l, from: t.From, limit: s.endOffset(), maxBytes: maxBytes, minOneBatch: true}
	defer rd.release()
	if err := rd.run(); err != nil {
		return err
	}
	var data []byte
	for _, c := range rd.dst {
		data = append(data, c.Data...)
	}
	t.Chunks = []Chunk{{Data: data}}
	// Compaction may have replaced s in the meantime.
	if now := l.view.Load(); len(now.segments) > 0 && now.segments[now.find(t.From)].compacted {
		t.CompactedEnd = rd.limit
	}
	t.End = max(t.From, t.CompactedEnd)
	return t.EachBatch(func(h recordbatch.Header, _ []byte) error {
		t.End = ids.Offset(h.NextOffset())
		return nil
	})
}

// readDamagedBlock fills t from one index block of a compacted segment, up to the first corrupt batch from t.From on.
// Gaps are legal there, so no batch is usable unless the block's checksum confirms the base offsets.
//
// The end of a corrupt batch is unknown. If one starts below t.From and may reach past it, it is part of the result.
func (l *Log) readDamagedBlock(s *segment, t *Transfer) error {
	b, err := l.readBlocks(s, t.From, t.From+1, 1)
	if err != nil || b.empty() {
		return err
	}
	data, checksum := slices.Clone(b.data), b.lastBlockCRC
	b.ref.Release()
	if b.firstBlock+1 < len(b.entries) {
		checksum = b.entries[b.firstBlock+1].prevBlockCRC
	}
	if !correctPrefixes(data, checksum) {
		return errPrefixCRC
	}
	var kept []byte
	block, end := Transfer{Chunks: []Chunk{{Data: data}}}, b.end
	_ = block.EachBatch(func(h recordbatch.Header, batch []byte) error { // correctPrefixes has parsed the batches
		base, intact := ids.Offset(h.BaseOffset), recordbatch.CheckCRC(batch) == nil
		if base <= t.From {
			kept = nil // the earlier batches end at or below base
		}
		switch {
		case !intact && base >= t.From:
			end = base
			return errStopVisit
		case !intact || ids.Offset(h.NextOffset()) > t.From:
			kept = append(kept, batch...)
		}
		return nil
	})
	t.Chunks, t.End, t.CompactedEnd = []Chunk{{Data: kept}}, max(t.From, end), s.endOffset()
	return nil
}

// maxCorrectedBatches limits the search of correctPrefixes, whose cost is quadratic. A block of the default size has
// fewer than 70 batches.
const maxCorrectedBatches = 256

// correctPrefixes reports whether the batch prefixes of an index block have the given checksum, or have it after one
// bit is flipped back. In the latter case it corrects the block.
func correctPrefixes(block []byte, checksum uint32) bool {
	matches := func(crc uint32, rest []byte, limit int) bool {
		for ; len(rest) > 0 && limit > 0; limit-- {
			_, batch, tail, err := recordbatch.Next(rest)
			if err != nil {
				return false
			}
			crc, rest = crc32.Update(crc, castagnoli, batch[:batchPrefixBytes]), tail
		}
		return len(rest) == 0 && crc == checksum
	}
	if matches(0, block, math.MaxInt) {
		return true
	}
	crc := uint32(0)
	for limit := maxCorrectedBatches; limit > 0 && len(block) >= batchPrefixBytes; limit-- {
		for bit := range 8 * batchPrefixBytes {
			block[bit/8] ^= 1 << (bit % 8)
			if matches(crc, block, limit) {
				return true
			}
			block[bit/8] ^= 1 << (bit % 8)
		}
		_, batch, rest, err := recordbatch.Next(block)
		if err != nil {
			return false
		}
		crc, block = crc32.Update(crc, castagnoli, batch[:batchPrefixBytes]), rest
	}
	return false
}

// scan fills t from a segment without gaps. Unlike an ordinary read, it needs no index and skips earlier damage.
func (r *IntactReader) scan(l *Log, s *segment, epochs epochTable, t *Transfer, maxBytes int) error {
	file, err := l.shared.FS.OpenFile(offsetName(l.dir, s.base, segmentSuffix), os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	size, err := file.Size()
	size = min(size, s.size.Load())
	c, pos := orderChecker{next: s.base, epoch: ids.NoEpoch}, int64(segmentHeaderBytes)
	if x := s.idx.Load(); x != nil {
		list := x.view()
		if i := floorOffset(list, int64(t.From-s.base)); i >= 0 {
			c.next, pos = s.base+ids.Offset(list[i].rel), int64(list[i].pos)
		}
	} else if r.identity == s.identity && s.base < r.offset && r.offset <= t.From {
		c.next, pos = r.offset, r.pos
	}
	*r = IntactReader{}
	var data, last []byte
	visit := func(pos int64, h *recordbatch.Header, batch []byte) error {
		base, epoch := ids.Offset(h.BaseOffset), epochs.at(ids.Offset(h.BaseOffset))
		switch {
		case ids.Offset(h.NextOffset()) <= t.From:
			return nil
		case base > t.End, epoch != ids.NoEpoch && epoch != ids.LeaderEpoch(h.LeaderEpoch):
			return errStopVisit
		case len(data) == 0:
			*r = IntactReader{s.identity, base, pos}
		case len(data)+len(batch) > maxBytes:
			return errStopVisit
		}
		data, t.End = append(data, batch...), ids.Offset(h.NextOffset())
		last = data[len(data)-len(batch):]
		return nil
	}
	for err == nil && pos < size && len(data) == 0 && c.next <= t.From {
		var bad *badBatch
		if pos, bad, err = scanFrom(file, pos, size, &c, visit); bad == nil {
			break
		}
		if h, _ := recordbatch.ParseHeader(last); last != nil && epochs == nil && errors.Is(bad.reason, errEpochDecreased) {
			// Either of the two epochs may be the corrupt one, because no CRC covers them. This replica may thus
			// withhold an intact batch. If all others are damaged there too, only an operator can restart the shard.
			data, t.End = data[:len(data)-len(last)], max(t.From, ids.Offset(h.BaseOffset))
			break
		}
		if errors.Is(bad.reason, errOffsetGap) {
			bad.reason = nil // skip the batch, because its base offset is corrupt
		}
		if len(data) == 0 {
			pos, err = findNextBatch(file, size, bad, &c, ids.NoOffset)
		}
	}
	t.Chunks = []Chunk{{Data: data}}
	return err
}

// CleanEnd returns an offset below which no record supersedes one that is still in the log.
func (l *Log) CleanEnd() ids.Offset {
	return max(l.PurgedEnd(), dirtyStart(l.view.Load().segments, ids.Offset(l.start.Load())))
}
