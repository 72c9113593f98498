package recordbatch

import (
	"bytes"
	"sort"

	"github.com/felixlog/felix/internal/errcode"
)

const (
	// positionInterval is the least number of bytes between two indexed records.
	positionInterval = 512
	positionBytes    = 16
)

// Decoded is a batch with its decompressed records and a sparse index of their positions, so that a reader can start
// at any offset. It is immutable, and safe for concurrent use.
type Decoded struct {
	h         Header
	batch     []byte
	records   []byte     // aliases batch if that is uncompressed
	positions []position // ascending
}

// position locates a record in Decoded.records.
type position struct {
	offset     int64
	index, pos int32
}

// DecodedBytes returns the most memory that the Decoded of a batch needs if its records have up to recordBytes.
func DecodedBytes(h *Header, recordBytes int) int {
	size := h.Size() + (recordBytes/positionInterval+1)*positionBytes
	if h.Codec() != CodecNone {
		size += recordBytes
	}
	return size
}

// Decode copies a batch, and verifies its checksum and all its records, which must have at most maxBytes. It has the
// errors of CheckCRC, Decompress and Iterator.
func Decode(batch []byte, maxBytes int) (*Decoded, error) {
	h, batch, _, err := Next(batch)
	if err == nil {
		err = CheckCRC(batch)
	}
	if err != nil {
		return nil, err
	}
	d := &Decoded{h: h, batch: bytes.Clone(batch)}
	d.records = d.batch[HeaderSize:]
	if h.Codec() != CodecNone {
		s := getScratch()
		defer putScratch(s)
		if s.b, err = Decompress(s.b, h.Codec(), d.records, maxBytes); err != nil {
			return nil, err
		}
		d.records = bytes.Clone(s.b) // without the scratch buffer's spare capacity
	}
	if len(d.records) > maxBytes {
		return nil, ErrDecodedTooLarge
	}
	if err := d.index(); err != nil {
		return nil, err
	}
	return d, nil
}

func (d *Decoded) index() error {
	d.positions = make([]position, 0, len(d.records)/positionInterval+1)
	it, nextPos, previous := Records(d.h, d.records), 0, d.h.BaseOffset-1
	for pos := 0; it.Next(); pos = it.pos {
		r := &it.Record
		// A seek would miss records that are out of order.
		if r.Offset <= previous {
			return rejectRecord(errcode.InvalidRecord, r.Index, "%s", parseMessages[badOffset])
		}
		previous = r.Offset
		if pos >= nextPos {
			d.positions = append(d.positions, position{r.Offset, int32(r.Index), int32(pos)})
			nextPos = pos + positionInterval
		}
	}
	return it.Err()
}

// Batch returns the batch in its stored form. The caller must not modify it.
func (d *Decoded) Batch() []byte { return d.batch }

// Bytes returns the memory that d uses.
func (d *Decoded) Bytes() int { return DecodedBytes(&d.h, len(d.records)) }

// NewRecordReaderAt is like NewRecordReader, but may omit records below offset from. decoded is the Decoded of batch,
// or nil. With it, the reader decompresses nothing and starts at most a few records before from.
func NewRecordReaderAt(batch []byte, decoded *Decoded, from int64, maxBytes int) (*RecordReader, error) {
	// The limit applies with and without a Decoded, so that a cache changes no result.
	if decoded == nil || decoded.h.Codec() != CodecNone && len(decoded.records) > maxBytes {
		return NewRecordReader(batch, maxBytes)
	}
	r := decoded.newReader()
	r.SkipTo(from)
	return r, nil
}

func (d *Decoded) newReader() *RecordReader {
	return &RecordReader{h: d.h, buf: d.records, eof: true, Record: Record{Index: -1}, decoded: d}
}

// SkipTo lets Next omit records below offset. It does nothing unless the reader has a Decoded.
func (r *RecordReader) SkipTo(offset int64) {
	if r.decoded == nil {
		return
	}
	list := r.decoded.positions
	after := sort.Search(len(list), func(i int) bool { return list[i].offset > offset })
	// Moving backwards would repeat records.
	if after > 0 && int(list[after-1].pos) > r.pos {
		r.pos, r.Record.Index = int(list[after-1].pos), int(list[after-1].index)-1
	}
}
