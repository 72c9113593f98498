package log

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/recordbatch"
)

// scanBytes is the read size for segment scans. It is large enough for efficient I/O and small enough for the CPU
// cache.
const scanBytes = 1 << 20

// scanBuffers pools scan buffers. A batch larger than scanBytes gets a temporary buffer instead.
var scanBuffers = sync.Pool{New: func() any { return new([scanBytes]byte) }}

// badBatch describes the invalid data at which a segment scan stopped.
type badBatch struct {
	pos    int64
	reason error
	// complete is true if the batch is corrupt rather than truncated. end is then the position after it.
	complete bool
	end      int64
	// suspect is the likely position of the corruption. It can precede pos, because an inflated leader epoch is
	// detected only at the next batch.
	suspect int64
}

// badBatchAt returns a badBatch for corruption located exactly at pos.
func badBatchAt(pos int64, reason error) *badBatch {
	return &badBatch{pos: pos, reason: reason, suspect: pos}
}

// Batch validation errors, in addition to those of package recordbatch.
var (
	errOffsetGap      = errors.New("non-contiguous offset")
	errEpochDecreased = errors.New("leader epoch decreased")
	errEpochMismatch  = errors.New("leader epoch does not match the epoch history")
	errNegativeDelta  = errors.New("negative last offset delta")
	errPrefixCRC      = errors.New("checksum over batch headers does not match")
)

// orderChecker verifies that consecutive batches have contiguous offsets and non-decreasing leader epochs.
type orderChecker struct {
	next          ids.Offset
	epoch         ids.LeaderEpoch
	allowGaps     bool  // set for compacted segments
	epochStartPos int64 // file position where epoch starts; 0 if in an earlier segment
}

// check validates the header of the batch at pos and advances past it.
func (c *orderChecker) check(pos int64, h *recordbatch.Header) error {
	base := ids.Offset(h.BaseOffset)
	switch {
	case h.LastOffsetDelta < 0:
		return errNegativeDelta
	case base != c.next && (!c.allowGaps || base < c.next):
		return fmt.Errorf("%w: %d, want %d", errOffsetGap, base, c.next)
	case ids.LeaderEpoch(h.LeaderEpoch) < c.epoch:
		return fmt.Errorf("%w: %d after %d", errEpochDecreased, h.LeaderEpoch, c.epoch)
	}
	c.next = ids.Offset(h.NextOffset())
	if e := ids.LeaderEpoch(h.LeaderEpoch); e != c.epoch {
		c.epoch, c.epochStartPos = e, pos
	}
	return nil
}

// visitor is called for each batch of a scan, in order. The bytes are valid during the call. An error ends the scan.
type visitor func(pos int64, h *recordbatch.Header, batch []byte) error

// scanFile verifies and visits the batches of a segment file up to byte position limit. good is the end of the valid
// prefix, and bad describes the invalid data after it, if any. err is an I/O error or an error from visit.
func scanFile(f vfs.File, limit int64, c *orderChecker, visit visitor) (good int64, bad *badBatch, err error) {
	return scanFrom(f, segmentHeaderBytes, limit, c, visit)
}

// scanFrom is like scanFile but starts at the batch at pos.
func scanFrom(f vfs.File, pos, limit int64, c *orderChecker, visit visitor) (good int64, bad *badBatch, err error) {
	pooled := scanBuffers.Get().(*[scanBytes]byte)
	defer scanBuffers.Put(pooled)
	buffer := pooled[:]
	c.epochStartPos = 0 // positions are per file
	var window []byte
	var h recordbatch.Header // declared once because it escapes to the heap
	for pos < limit {
		if window, err = refill(f, &buffer, window, pos, limit); err != nil {
			return pos, nil, err
		}
		used, need, bad, err := scanWindow(window, pos, limit, c, &h, visit)
		pos += int64(used)
		if bad != nil || err != nil {
			return pos, bad, err
		}
		window = window[used:]
		if need > len(buffer) {
			grown := make([]byte, need) // need was checked against the file size
			window = grown[:copy(grown, window)]
			buffer = grown
		}
	}
	return pos, nil, nil
}

// refill moves the unconsumed bytes in rest to the front of the buffer and fills the remainder from f.
func refill(f vfs.File, buffer *[]byte, rest []byte, pos, limit int64) ([]byte, error) {
	b := *buffer
	n := copy(b, rest)
	more := min(int64(len(b)-n), limit-pos-int64(n))
	m, err := f.ReadAt(b[n:n+int(more)], pos+int64(n))
	if err != nil && !(isEOF(err) && int64(m) == more) {
		return nil, err
	}
	return b[:n+m], nil
}

// scanWindow verifies and visits the complete batches in window, which starts at file position pos. If window ends
// inside a batch, need is the number of bytes required to continue.
func scanWindow(
	window []byte, pos, limit int64, c *orderChecker, h *recordbatch.Header, visit visitor,
) (used, need int, bad *badBatch, err error) {
	for used < len(window) {
		b := window[used:]
		at := pos + int64(used)
		*h, err = recordbatch.ParseHeader(b)
		if errors.Is(err, recordbatch.ErrShort) && at+int64(len(b)) < limit {
			return used, recordbatch.HeaderSize, nil, nil
		}
		if err != nil {
			return used, 0, badBatchAt(at, err), nil
		}
		size := int64(h.Size())
		if at+size > limit {
			return used, 0, badBatchAt(at, recordbatch.ErrShort), nil
		}
		if size > int64(len(b)) {
			return used, int(size), nil, nil
		}
		batch := b[:size:size]
		if err = recordbatch.CheckCRC(batch); err == nil {
			err = c.check(at, h)
		}
		if err != nil {
			bad := &badBatch{pos: at, reason: err, complete: true, end: at + size, suspect: at}
			if errors.Is(err, errEpochDecreased) && c.epochStartPos > 0 {
				bad.suspect = c.epochStartPos
			}
			return used, 0, bad, nil
		}
		if err := visit(at, h, batch); err != nil {
			return used, 0, nil, err
		}
		used += int(size)
	}
	return used, 0, nil, nil
}

// EachBatch calls visit with each batch of the log, whose verdict must be Clean or WouldRepair. The batch is valid only
// during the call.
func (r *ShardReport) EachBatch(fsys vfs.FS, visit func(batch []byte) error) error {
	for _, s := range r.Segments {
		f, err := fsys.OpenFile(offsetName(r.Dir, s.Base, segmentSuffix), os.O_RDONLY, 0)
		if err != nil {
			return err
		}
		order := &orderChecker{next: s.Base, epoch: ids.NoEpoch, allowGaps: true}
		_, _, err = scanFile(f, s.Bytes, order, func(_ int64, _ *recordbatch.Header, b []byte) error { return visit(b) })
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}
