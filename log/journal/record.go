package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/felixlog/felix/internal/ids"
)

// See log/FORMAT.md for the layout of the header and records.
const (
	magic             = "FELIXJNL"
	formatVersion     = 2
	headerBytes       = 40
	recordHeaderBytes = 16
	// maxPayload limits a record's payload. It leaves room for the kinds of later releases.
	maxPayload = 512
)

type kind uint8

const (
	kindMark         kind = 1
	kindStart        kind = 2
	kindCommit       kind = 3
	kindObsolete     kind = 4 // written only by builds whose format is no longer read
	kindForget       kind = 5
	kindClean        kind = 6  // clean shutdown; applies only if nothing but sync markers follows
	kindOpened       kind = 7  // clears the clean shutdown flag
	kindSynced       kind = 8  // sync marker; has no payload
	kindUnknownMarks kind = 9  // logs may predate the journal, so missing marks are unknown
	kindSyncFailed   kind = 10 // see Entry.SyncFailed
	kindStartEpoch   kind = 11 // like kindStart, with Entry.StartEpoch
	kindPurged       kind = 12
	kindDrop         kind = 13 // see Entry.Dropped
	kindMarker       kind = 14 // see Entry.Marker
	kindRedo         kind = 15 // see Journal.SetRedo
	kindGeneration   kind = 16 // see Entry.Generation
)

// record is a decoded journal record. Its kind determines which fields are used.
type record struct {
	kind       kind
	shard      ids.ShardID
	mark       Mark
	marker     Marker
	offset     ids.Offset
	epoch      ids.LeaderEpoch
	redo       Redo
	generation uint64
	synced     int64 // length of the file known to be synced when the record was written
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Record decoding errors. The caller uses the position to distinguish a torn write from corruption.
var (
	errShort   = errors.New("record is truncated")
	errCorrupt = errors.New("record checksum mismatch")
	errUnknown = fmt.Errorf("%w: unknown record kind", ErrVersion)
)

// appendRecord appends r to dst.
func appendRecord(dst []byte, r record) []byte {
	at := len(dst)
	dst = append(dst, make([]byte, recordHeaderBytes)...)
	switch r.kind {
	case kindMark:
		dst = appendShard(dst, r.shard)
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.mark.End))
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.mark.Segment))
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.mark.Bytes))
		dst = binary.BigEndian.AppendUint32(dst, r.mark.Headers)
	case kindStartEpoch:
		dst = appendShard(dst, r.shard)
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.offset))
		dst = binary.BigEndian.AppendUint32(dst, uint32(r.epoch))
	case kindMarker:
		dst = appendShard(dst, r.shard)
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.marker.End))
		dst = binary.BigEndian.AppendUint32(dst, uint32(r.marker.LastEpoch))
		dst = binary.BigEndian.AppendUint32(dst, uint32(r.marker.Epoch))
	case kindStart, kindCommit, kindPurged:
		dst = appendShard(dst, r.shard)
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.offset))
	case kindGeneration:
		dst = appendShard(dst, r.shard)
		dst = binary.BigEndian.AppendUint64(dst, r.generation)
	case kindRedo:
		dst = binary.BigEndian.AppendUint64(dst, r.redo.Laps)
		dst = binary.BigEndian.AppendUint64(dst, r.redo.Kept)
	case kindSyncFailed, kindDrop:
		dst = appendShard(dst, r.shard)
	case kindForget:
		dst = append(dst, r.shard.Topic[:]...)
	case kindClean, kindOpened, kindSynced, kindUnknownMarks, kindObsolete:
	}
	b := dst[at:]
	binary.BigEndian.PutUint16(b[4:], uint16(len(b)-recordHeaderBytes))
	b[6], b[7] = byte(r.kind), byte(r.shard.Kind)
	binary.BigEndian.PutUint64(b[8:], uint64(r.synced))
	binary.BigEndian.PutUint32(b, crc32.Checksum(b[4:], castagnoli))
	return dst
}

func appendShard(dst []byte, s ids.ShardID) []byte {
	dst = append(dst, s.Topic[:]...)
	return binary.BigEndian.AppendUint32(dst, uint32(s.Partition))
}

// parseRecord reads the record at the start of b and returns its length.
func parseRecord(b []byte) (r record, n int, err error) {
	if len(b) < recordHeaderBytes {
		return r, 0, errShort
	}
	payload := int(binary.BigEndian.Uint16(b[4:]))
	if payload > maxPayload {
		return r, 0, errCorrupt
	}
	n = recordHeaderBytes + payload
	if len(b) < n {
		return r, 0, errShort
	}
	if crc32.Checksum(b[4:n], castagnoli) != binary.BigEndian.Uint32(b) {
		return r, 0, errCorrupt
	}
	r.kind, r.shard.Kind = kind(b[6]), ids.LogKind(b[7])
	if !r.shard.Kind.Valid() {
		return r, 0, errUnknown
	}
	r.synced = int64(binary.BigEndian.Uint64(b[8:]))
	if err := r.parsePayload(b[recordHeaderBytes:n]); err != nil {
		return r, 0, err
	}
	return r, n, nil
}

// payloadBytes is the payload size for each record kind.
var payloadBytes = map[kind]int{
	kindMark: 48, kindStart: 28, kindCommit: 28, kindForget: 16,
	kindClean: 0, kindOpened: 0, kindSynced: 0, kindUnknownMarks: 0, kindSyncFailed: 20,
	kindStartEpoch: 32, kindPurged: 28, kindDrop: 20, kindMarker: 36, kindRedo: 16, kindGeneration: 28,
}

func (r *record) parsePayload(p []byte) error {
	if r.kind == kindObsolete {
		return ErrOldFormat
	}
	want, known := payloadBytes[r.kind]
	if !known {
		return fmt.Errorf("%w: %d", errUnknown, r.kind)
	}
	if len(p) != want || r.synced < 0 {
		return errCorrupt
	}
	if len(p) >= 16 && r.kind != kindRedo {
		copy(r.shard.Topic[:], p)
	}
	if len(p) >= 20 {
		r.shard.Partition = int32(binary.BigEndian.Uint32(p[16:]))
	}
	switch r.kind {
	case kindMark:
		r.mark = Mark{
			End:     ids.Offset(binary.BigEndian.Uint64(p[20:])),
			Segment: ids.Offset(binary.BigEndian.Uint64(p[28:])),
			Bytes:   int64(binary.BigEndian.Uint64(p[36:])),
			Headers: binary.BigEndian.Uint32(p[44:]),
		}
	case kindStartEpoch:
		r.offset = ids.Offset(binary.BigEndian.Uint64(p[20:]))
		r.epoch = ids.LeaderEpoch(binary.BigEndian.Uint32(p[28:]))
	case kindMarker:
		r.marker = Marker{
			End:       ids.Offset(binary.BigEndian.Uint64(p[20:])),
			LastEpoch: ids.LeaderEpoch(binary.BigEndian.Uint32(p[28:])),
			Epoch:     ids.LeaderEpoch(binary.BigEndian.Uint32(p[32:])),
		}
	case kindStart, kindCommit, kindPurged:
		r.offset = ids.Offset(binary.BigEndian.Uint64(p[20:]))
	case kindGeneration:
		r.generation = binary.BigEndian.Uint64(p[20:])
	case kindRedo:
		r.redo = Redo{Laps: binary.BigEndian.Uint64(p), Kept: binary.BigEndian.Uint64(p[8:])}
	case kindForget, kindClean, kindOpened, kindSynced, kindUnknownMarks, kindSyncFailed, kindDrop, kindObsolete:
	}
	return nil
}

// fileHeader is the start of a journal file.
type fileHeader struct {
	seq          uint64 // file number; the highest is current
	initialBytes int64  // length of the header and the initial records, which are always synced
}

func appendHeader(dst []byte, h fileHeader) []byte {
	at := len(dst)
	dst = append(dst, magic...)
	dst = binary.BigEndian.AppendUint16(dst, formatVersion)
	dst = binary.BigEndian.AppendUint16(dst, 0) // flags
	dst = binary.BigEndian.AppendUint64(dst, h.seq)
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.initialBytes))
	dst = append(dst, make([]byte, headerBytes-4-(len(dst)-at))...)
	return binary.BigEndian.AppendUint32(dst, crc32.Checksum(dst[at:], castagnoli))
}

// Errors of a file header.
var (
	errHeader = errors.New("file header is damaged")
	// ErrVersion reports an intact journal that a newer release wrote.
	ErrVersion = errors.New("the journal needs a newer release")
	// ErrOldFormat reports an intact journal of an incompatible build.
	ErrOldFormat = errors.New("unsupported journal format: " +
		"an incompatible build wrote it; see docs/guides/upgrade.md")
)

func parseHeader(b []byte) (h fileHeader, err error) {
	if len(b) < headerBytes || string(b[:8]) != magic {
		return h, errHeader
	}
	// Every version has its checksum here, so a damaged version field does not look like a later format.
	if crc32.Checksum(b[:headerBytes-4], castagnoli) != binary.BigEndian.Uint32(b[headerBytes-4:]) {
		return h, errHeader
	}
	version := binary.BigEndian.Uint16(b[8:])
	if version > formatVersion {
		return h, fmt.Errorf("%w: format version %d", ErrVersion, version)
	}
	if version < formatVersion {
		return h, ErrOldFormat
	}
	if flags := binary.BigEndian.Uint16(b[10:]); flags != 0 {
		return h, fmt.Errorf("%w: flags %#x", ErrVersion, flags)
	}
	h.seq = binary.BigEndian.Uint64(b[12:])
	h.initialBytes = int64(binary.BigEndian.Uint64(b[20:]))
	if h.initialBytes < headerBytes {
		return h, errHeader
	}
	return h, nil
}
