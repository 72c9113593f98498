package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

// File names and segment header constants; see FORMAT.md.
const (
	segmentSuffix   = ".log"
	indexSuffix     = ".index"
	entriesSuffix   = ".entries"
	producersSuffix = ".producers"
	cleanedSuffix   = ".cleaned"
	repairSuffix    = ".repair"
	nameDigits      = 20

	segmentMagic   = "FELIXSEG"
	segmentVersion = 1
	// segmentHeaderBytes is where the first batch begins.
	segmentHeaderBytes = 48
	// flagCompacted marks a segment that may have offset gaps and whose end offset is in its header.
	flagCompacted = 1
)

// segmentHeader is the decoded header of a segment file.
type segmentHeader struct {
	base      ids.Offset
	created   int64 // milliseconds; when the segment became active, or was compacted
	compacted bool
	end       ids.Offset // compacted only: exclusive end of the segment's offset range
	cleanEnd  ids.Offset // compacted only: records below this offset have been deduplicated by key
}

func appendSegmentHeader(dst []byte, h segmentHeader) []byte {
	at := len(dst)
	dst = append(dst, segmentMagic...)
	dst = binary.BigEndian.AppendUint16(dst, segmentVersion)
	var flags uint16
	if h.compacted {
		flags |= flagCompacted
	}
	dst = binary.BigEndian.AppendUint16(dst, flags)
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.base))
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.created))
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.end))
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.cleanEnd))
	return binary.BigEndian.AppendUint32(dst, crc32.Checksum(dst[at:], castagnoli))
}

// Errors of a segment header; the caller adds file and position.
var (
	errBlankHeader   = errors.New("segment header is blank")
	errSegmentHeader = errors.New("segment header is damaged")
)

// parseSegmentHeader decodes the header at the start of b. identity is its checksum, which ties an index to this
// version of the file.
func parseSegmentHeader(b []byte) (h segmentHeader, identity uint32, err error) {
	if len(b) < segmentHeaderBytes || allZero(b[:segmentHeaderBytes]) {
		return h, 0, errBlankHeader
	}
	b = b[:segmentHeaderBytes]
	if string(b[:8]) != segmentMagic {
		return h, 0, errSegmentHeader
	}
	identity = binary.BigEndian.Uint32(b[segmentHeaderBytes-4:])
	intact := crc32.Checksum(b[:segmentHeaderBytes-4], castagnoli) == identity
	if v := binary.BigEndian.Uint16(b[8:]); v != segmentVersion {
		if intact {
			return h, 0, fmt.Errorf("%w: format version %d", ErrLaterFormat, v)
		}
		return h, 0, errSegmentHeader
	}
	if !intact {
		return h, 0, errSegmentHeader
	}
	flags := binary.BigEndian.Uint16(b[10:])
	if flags&^flagCompacted != 0 {
		return h, 0, fmt.Errorf("%w: flags %#x", ErrLaterFormat, flags)
	}
	h = segmentHeader{
		base:      ids.Offset(binary.BigEndian.Uint64(b[12:])),
		created:   int64(binary.BigEndian.Uint64(b[20:])),
		compacted: flags&flagCompacted != 0,
		end:       ids.Offset(binary.BigEndian.Uint64(b[28:])),
		cleanEnd:  ids.Offset(binary.BigEndian.Uint64(b[36:])),
	}
	if h.base < 0 || h.compacted && (h.end < h.base || h.cleanEnd > h.end) ||
		!h.compacted && (h.end != 0 || h.cleanEnd != 0) {
		return h, 0, errSegmentHeader
	}
	return h, identity, nil
}

func allZero(b []byte) bool {
	for _, c := range b {
		if c != 0 {
			return false
		}
	}
	return true
}

// segment is one file of a log. Readers use its atomic fields and file handle. The other mutable fields are guarded
// by Log.mu.
type segment struct {
	base      ids.Offset
	created   int64
	identity  uint32
	compacted bool
	cleanEnd  ids.Offset // see segmentHeader

	size         atomic.Int64 // bytes of the header and complete batches
	end          atomic.Int64 // exclusive end of the segment's offset range
	maxTimestamp atomic.Int64 // noTimestamp if the segment is empty
	lastWrite    atomic.Int64 // when a batch without timestamps was last appended; 0 if unknown

	// missedAt is the last cacheTime at which part of the file was corrupt or may have been read from the disk.
	missedAt atomic.Uint32
	// modifiedAt is the latest modification of the file that the log has made or noticed, in Unix milliseconds.
	modifiedAt atomic.Int64

	// idx is nil if the segment is sealed and its index is not cached.
	idx atomic.Pointer[index]
	h   fileHandle
	// syncMu serializes the syncs of the file, because only one of them would see an error. syncErr is the first one.
	syncMu  sync.Mutex
	syncErr error

	// rolled is set once the segment no longer accepts appends.
	rolled atomic.Bool
	// hasAborted is set if the index lists aborted transactions.
	hasAborted atomic.Bool
	// damaged is set once corruption is found in the file, and lost once no replica could supply the records.
	damaged, lost atomic.Bool
	repair        *SegmentRepair // in progress; belongs to the caller of NextRepair

	sealed         bool  // its index file is written
	firstTimestamp int64 // max timestamp of the first batch, or noTimestamp
	preallocated   int64 // bytes of the file that were preallocated
	synced         int64 // bytes known to be synced
	logged         int64 // end of the last range that a round has made durable
	// unsyncedTruncate is true if the file may have been truncated since its last sync, so a crash could restore the
	// removed bytes.
	unsyncedTruncate bool
}

// releaseIndex ends the charge for the index of s when it leaves its log. It does nothing if s is sealed.
func (s *segment) releaseIndex() {
	if x := s.idx.Load(); x != nil {
		x.release()
	}
}

// unsynced reports whether the file has changes that need a sync.
func (s *segment) unsynced() bool { return s.synced < s.size.Load() || s.unsyncedTruncate }

// durableBytes returns the length of the prefix that survives a power failure, if only through the redo log.
func (s *segment) durableBytes() int64 { return max(s.synced, s.logged) }

// syncFile syncs f, which is the file of s. After an error it always fails, because the kernel may have dropped pages.
func (s *segment) syncFile(f vfs.File) error {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	if s.syncErr == nil {
		s.syncErr = f.Datasync()
	}
	return s.syncErr
}

// syncError waits for a running syncFile, and returns the first error of any.
func (s *segment) syncError() error {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	return s.syncErr
}

func (s *segment) setEnd(end ids.Offset) { s.end.Store(int64(end)) }

func (s *segment) endOffset() ids.Offset { return ids.Offset(s.end.Load()) }

// offsetName returns the path of the file in dir named by the zero-padded offset and suffix.
func offsetName(dir string, off ids.Offset, suffix string) string {
	digits := strconv.FormatInt(int64(off), 10)
	var b strings.Builder
	b.Grow(len(dir) + 1 + nameDigits + len(suffix))
	b.WriteString(dir)
	b.WriteByte('/')
	for range nameDigits - len(digits) {
		b.WriteByte('0')
	}
	b.WriteString(digits)
	b.WriteString(suffix)
	return b.String()
}

// parseOffsetName extracts the offset from a file's base name. It is the inverse of offsetName.
func parseOffsetName(name, suffix string) (ids.Offset, bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok || len(digits) != nameDigits {
		return 0, false
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	return ids.Offset(n), err == nil && n >= 0
}

// createSegment creates a segment file and writes its header, without syncing. If the write fails, it removes the
// file.
func createSegment(fs vfs.FS, dir string, base ids.Offset, created int64) (*segment, vfs.File, error) {
	name := offsetName(dir, base, segmentSuffix)
	f, err := fs.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, nil, err
	}
	var head [segmentHeaderBytes]byte
	b := appendSegmentHeader(head[:0], segmentHeader{base: base, created: created})
	if _, err := f.WriteAt(b, 0); err != nil {
		return nil, nil, errors.Join(err, f.Close(), fs.Remove(name))
	}
	s := newSegment(base)
	s.created = created
	s.identity = binary.BigEndian.Uint32(b[segmentHeaderBytes-4:])
	s.idx.Store(newIndex())
	return s, f, nil
}

func newSegment(base ids.Offset) *segment {
	s := &segment{base: base, firstTimestamp: noTimestamp}
	s.size.Store(segmentHeaderBytes)
	s.setEnd(base)
	s.maxTimestamp.Store(noTimestamp)
	return s
}
