package recordbatch

import (
	"encoding/binary"
	"math"
)

const (
	// HeaderSize is the number of bytes before the records.
	HeaderSize = 61
	// LengthEnd is the position after the length field. A batch's total size is Length + LengthEnd.
	LengthEnd = 12
	// Magic is the magic byte of format v2.
	Magic = 2
	// NoTimestamp is the timestamp of a record that has none.
	NoTimestamp int64 = -1
	// NoProducerID is the producer id of a batch whose producer is not idempotent.
	NoProducerID int64 = -1
	// NoSequence is the base sequence of a batch whose producer is not idempotent.
	NoSequence int32 = -1
	// NoProducerEpoch is the producer epoch of a batch whose producer is not idempotent.
	NoProducerEpoch int16 = -1

	// minLength is the smallest legal value of the length field: a header without records.
	minLength = HeaderSize - LengthEnd
	// minRecordSize is the size of the smallest record: every field one byte, no key, value or header.
	minRecordSize = 7
)

// Bits of Header.Attributes. Kafka uses bits 0 to 6, and ignores the others.
const (
	codecMask                 int16 = 0x07
	attributeLogAppendTime    int16 = 0x08
	attributeTransactional    int16 = 0x10
	attributeControl          int16 = 0x20
	attributeDeleteHorizon    int16 = 0x40
	attributeTransactionState int16 = 0x4000
	offsetOfLength                  = 8
	offsetOfLeaderEpoch             = 12
	offsetOfMagic                   = 16
	offsetOfCRC                     = 17
	offsetOfAttributes              = 21
	offsetOfLastOffsetDelta         = 23
	offsetOfBaseTimestamp           = 27
	offsetOfMaxTimestamp            = 35
	offsetOfProducerID              = 43
	offsetOfProducerEpoch           = 51
	offsetOfBaseSequence            = 53
	offsetOfRecordCount             = 57
)

// Header is a decoded batch header, with its fields in wire order.
type Header struct {
	// BaseOffset is the offset of the first record; 0 from producers, patched by the broker.
	BaseOffset int64
	// Length is the number of bytes after the length field.
	Length int32
	// LeaderEpoch is the epoch of the leader that appended the batch. The broker overwrites the producer's value.
	LeaderEpoch int32
	// Magic is always 2 in a Header that ParseHeader returned.
	Magic int8
	// CRC is the CRC-32C of everything from the attributes on.
	CRC uint32
	// Attributes is a bit field. Use methods such as Codec and IsControl to read it.
	Attributes int16
	// LastOffsetDelta is the batch's last offset minus BaseOffset. Compaction preserves it even if it removes that
	// record.
	LastOffsetDelta int32
	// BaseTimestamp is the base for record timestamp deltas, in milliseconds. See also DeleteHorizon.
	BaseTimestamp int64
	// MaxTimestamp is the largest record timestamp, or under LogAppendTime the timestamp of every record, in
	// milliseconds.
	MaxTimestamp int64
	// ProducerID is -1 if the producer is not idempotent.
	ProducerID int64
	// ProducerEpoch is -1 if the producer is not idempotent.
	ProducerEpoch int16
	// BaseSequence is the sequence number of the first record, -1 if the producer is not idempotent and in control
	// batches.
	BaseSequence int32
	// RecordCount is the number of records present; 0 is legal in stored batches.
	RecordCount int32
}

// ParseHeader decodes the header at the start of b. It does not check that b contains the entire batch, or verify the
// checksum.
//
// It returns ErrShort if b is shorter than HeaderSize, ErrOldFormat or ErrMagic if the magic byte is not 2, and
// ErrLength if the length field is out of range.
func ParseHeader(b []byte) (Header, error) {
	if len(b) <= offsetOfMagic {
		return Header{}, ErrShort
	}
	if magic := b[offsetOfMagic]; magic != Magic {
		if magic < Magic {
			return Header{}, ErrOldFormat
		}
		return Header{}, ErrMagic
	}
	if len(b) < HeaderSize {
		return Header{}, ErrShort
	}
	b = b[:HeaderSize:HeaderSize]
	h := Header{
		BaseOffset:      int64(binary.BigEndian.Uint64(b)),
		Length:          int32(binary.BigEndian.Uint32(b[offsetOfLength:])),
		LeaderEpoch:     int32(binary.BigEndian.Uint32(b[offsetOfLeaderEpoch:])),
		Magic:           Magic,
		CRC:             binary.BigEndian.Uint32(b[offsetOfCRC:]),
		Attributes:      int16(binary.BigEndian.Uint16(b[offsetOfAttributes:])),
		LastOffsetDelta: int32(binary.BigEndian.Uint32(b[offsetOfLastOffsetDelta:])),
		BaseTimestamp:   int64(binary.BigEndian.Uint64(b[offsetOfBaseTimestamp:])),
		MaxTimestamp:    int64(binary.BigEndian.Uint64(b[offsetOfMaxTimestamp:])),
		ProducerID:      int64(binary.BigEndian.Uint64(b[offsetOfProducerID:])),
		ProducerEpoch:   int16(binary.BigEndian.Uint16(b[offsetOfProducerEpoch:])),
		BaseSequence:    int32(binary.BigEndian.Uint32(b[offsetOfBaseSequence:])),
		RecordCount:     int32(binary.BigEndian.Uint32(b[offsetOfRecordCount:])),
	}
	if h.Length < minLength || h.Length > math.MaxInt32-LengthEnd {
		return Header{}, ErrLength
	}
	return h, nil
}

// AppendHeader appends the encoding of h to dst. It does not recompute Length or CRC.
func AppendHeader(dst []byte, h Header) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.BaseOffset))
	dst = binary.BigEndian.AppendUint32(dst, uint32(h.Length))
	dst = binary.BigEndian.AppendUint32(dst, uint32(h.LeaderEpoch))
	dst = append(dst, byte(h.Magic))
	dst = binary.BigEndian.AppendUint32(dst, h.CRC)
	dst = binary.BigEndian.AppendUint16(dst, uint16(h.Attributes))
	dst = binary.BigEndian.AppendUint32(dst, uint32(h.LastOffsetDelta))
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.BaseTimestamp))
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.MaxTimestamp))
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.ProducerID))
	dst = binary.BigEndian.AppendUint16(dst, uint16(h.ProducerEpoch))
	dst = binary.BigEndian.AppendUint32(dst, uint32(h.BaseSequence))
	return binary.BigEndian.AppendUint32(dst, uint32(h.RecordCount))
}

// Size returns the total size of the batch in bytes.
func (h *Header) Size() int { return int(h.Length) + LengthEnd }

// Codec returns the compression codec. It may be invalid; see Codec.Known.
func (h *Header) Codec() Codec { return Codec(h.Attributes & codecMask) }

// LogAppendTime reports whether the timestamp type is LogAppendTime, in which case every record has MaxTimestamp.
func (h *Header) LogAppendTime() bool { return h.Attributes&attributeLogAppendTime != 0 }

// IsTransactional reports whether the batch is part of a transaction.
func (h *Header) IsTransactional() bool { return h.Attributes&attributeTransactional != 0 }

// AffectsTransaction reports whether the batch is transactional, or was built with BuilderOptions.TransactionState.
func (h *Header) AffectsTransaction() bool {
	return h.Attributes&(attributeTransactional|attributeTransactionState) != 0
}

// IsControl reports whether this is a control batch.
func (h *Header) IsControl() bool { return h.Attributes&attributeControl != 0 }

// HasProducer reports whether the batch comes from an idempotent producer.
func (h *Header) HasProducer() bool { return h.ProducerID >= 0 }

// DeleteHorizon returns the time in milliseconds after which compaction may drop the batch's tombstones, if one has
// been set (KIP-534).
func (h *Header) DeleteHorizon() (ms int64, ok bool) {
	return h.BaseTimestamp, h.Attributes&attributeDeleteHorizon != 0
}

// LastOffset returns the offset of the batch's last record, even if compaction has removed it.
func (h *Header) LastOffset() int64 { return h.BaseOffset + int64(h.LastOffsetDelta) }

// NextOffset returns the offset after the batch.
func (h *Header) NextOffset() int64 { return h.LastOffset() + 1 }

// LastSequence returns the sequence number at LastOffset, or -1 if the batch has no sequence numbers.
func (h *Header) LastSequence() int32 {
	if h.BaseSequence < 0 {
		return NoSequence
	}
	return NextSequence(h.BaseSequence, h.LastOffsetDelta)
}

// NextSequence returns seq + n, wrapping from 2^31-1 to 0. Both arguments must be non-negative.
func NextSequence(seq, n int32) int32 {
	return int32((int64(seq) + int64(n)) & math.MaxInt32)
}

// SetBaseOffset sets the base offset in the batch header at the start of b. The checksum stays valid.
func SetBaseOffset(b []byte, offset int64) {
	binary.BigEndian.PutUint64(b, uint64(offset))
}

// SetLeaderEpoch sets the leader epoch in the batch header at the start of b. The checksum stays valid.
func SetLeaderEpoch(b []byte, epoch int32) {
	binary.BigEndian.PutUint32(b[offsetOfLeaderEpoch:], uint32(epoch))
}

// SetMaxTimestamp sets the max timestamp and timestamp type in the batch header at the start of b. Call UpdateCRC
// afterwards.
func SetMaxTimestamp(b []byte, ms int64, logAppendTime bool) {
	attributes := int16(binary.BigEndian.Uint16(b[offsetOfAttributes:])) &^ attributeLogAppendTime
	if logAppendTime {
		attributes |= attributeLogAppendTime
	}
	binary.BigEndian.PutUint16(b[offsetOfAttributes:], uint16(attributes))
	binary.BigEndian.PutUint64(b[offsetOfMaxTimestamp:], uint64(ms))
}

// SetTimestamps is like SetMaxTimestamp but also sets the base timestamp. All timestamp deltas in the batch must be
// 0.
func SetTimestamps(b []byte, ms int64, logAppendTime bool) {
	binary.BigEndian.PutUint64(b[offsetOfBaseTimestamp:], uint64(ms))
	SetMaxTimestamp(b, ms, logAppendTime)
}

// SetProducer sets the producer fields in the batch header at the start of b. Call UpdateCRC afterwards.
func SetProducer(b []byte, p Producer) {
	binary.BigEndian.PutUint64(b[offsetOfProducerID:], uint64(p.ID))
	binary.BigEndian.PutUint16(b[offsetOfProducerEpoch:], uint16(p.Epoch))
	binary.BigEndian.PutUint32(b[offsetOfBaseSequence:], uint32(p.BaseSequence))
}

// Next splits b into its first batch and the remaining bytes, without verifying the checksum. It returns the errors
// of ParseHeader, or ErrShort if b is empty or the batch is incomplete.
func Next(b []byte) (h Header, batch, rest []byte, err error) {
	if h, err = ParseHeader(b); err != nil {
		return Header{}, nil, nil, err
	}
	size := h.Size()
	if size > len(b) {
		return h, nil, nil, ErrShort
	}
	return h, b[:size:size], b[size:], nil
}
