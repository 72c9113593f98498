package recordbatch

import (
	"encoding/binary"
	"math"
)

// Producer holds the idempotence fields of a batch header.
type Producer struct {
	// ID is not negative.
	ID int64
	// Epoch is not negative.
	Epoch int16
	// BaseSequence is the sequence number of the first record, -1 in control batches.
	BaseSequence int32
}

// BuilderOptions sets the header fields and compression of a new batch.
type BuilderOptions struct {
	// BaseOffset is the offset of the record with offset delta 0.
	BaseOffset int64
	// LeaderEpoch is copied to the header.
	LeaderEpoch int32
	// Codec compresses the records, at Level.
	Codec Codec
	// Level is as for CompressLevel; the zero value is the codec's default.
	Level int
	// Producer is nil if the producer is not idempotent.
	Producer *Producer
	// Transactional marks the batch as part of a transaction.
	Transactional bool
	// TransactionState marks a coordinator's batch on which the outcome of a transaction depends.
	TransactionState bool
	// Control marks a control batch.
	Control bool
	// LogAppendTime gives every record AppendTime as its timestamp.
	LogAppendTime bool
	// AppendTime is in milliseconds.
	AppendTime int64
	// SkipChecksum leaves the CRC unset, for callers that patch the header later and then call UpdateCRC.
	SkipChecksum bool
}

// Builder encodes records into one batch. Initialize it with NewBuilder or Reset.
type Builder struct {
	o       BuilderOptions
	dst     []byte
	start   int      // position of the batch in dst
	scratch *scratch // the records, if they are to be compressed
	header  Header
	hasBase bool // header.BaseTimestamp is set
	err     error
}

// NewBuilder returns a builder that appends its batch to dst.
func NewBuilder(dst []byte, o BuilderOptions) *Builder {
	b := new(Builder)
	b.Reset(dst, o)
	return b
}

// Reset starts a new batch that will be appended to dst.
func (b *Builder) Reset(dst []byte, o BuilderOptions) {
	*b = Builder{o: o, dst: dst, start: len(dst)}
	b.header = Header{
		BaseOffset: o.BaseOffset, LeaderEpoch: o.LeaderEpoch, Magic: Magic, Attributes: int16(o.Codec),
		LastOffsetDelta: -1, BaseTimestamp: NoTimestamp, MaxTimestamp: NoTimestamp,
		ProducerID: NoProducerID, ProducerEpoch: NoProducerEpoch, BaseSequence: NoSequence,
	}
	if p := o.Producer; p != nil {
		b.header.ProducerID, b.header.ProducerEpoch, b.header.BaseSequence = p.ID, p.Epoch, p.BaseSequence
	}
	if o.Transactional {
		b.header.Attributes |= attributeTransactional
	}
	if o.TransactionState {
		b.header.Attributes |= attributeTransactionState
	}
	if o.Control {
		b.header.Attributes |= attributeControl
	}
	if o.LogAppendTime {
		b.header.Attributes |= attributeLogAppendTime
		b.header.MaxTimestamp = o.AppendTime
	}
	b.dst = AppendHeader(b.dst, b.header)
	switch {
	case !o.Codec.Known():
		b.err = ErrCodec
	case o.Codec != CodecNone:
		b.scratch = getScratch()
	}
}

// Size returns the current uncompressed size of the batch, including its header.
func (b *Builder) Size() int {
	if b.scratch != nil {
		return HeaderSize + len(b.scratch.b)
	}
	return len(b.dst) - b.start
}

// SetBaseTimestamp sets the time to which the records' timestamps are relative, which otherwise is that of the first
// record. It must precede that record.
func (b *Builder) SetBaseTimestamp(ms int64) { b.header.BaseTimestamp, b.hasBase = ms, true }

// Append copies a record into the batch at the next offset. A nil key, value or header value is encoded as null. If
// the size or timestamp delta overflows, Build returns the error.
func (b *Builder) Append(timestamp int64, key, value []byte, headers ...RecordHeader) {
	if to, delta := b.beginRecord(timestamp); b.err == nil {
		*to, b.err = AppendRecord(*to, delta, b.header.RecordCount, key, value, headers)
		b.endRecord(timestamp)
	}
}

// AppendBody is like Append for a key, value and headers in the format of Record.Body. It does not validate them.
func (b *Builder) AppendBody(timestamp int64, body []byte) {
	if to, delta := b.beginRecord(timestamp); b.err == nil {
		*to = appendBody(*to, delta, b.header.RecordCount, body)
		b.endRecord(timestamp)
	}
}

// beginRecord returns the buffer and the timestamp delta for the next record, or sets b.err.
func (b *Builder) beginRecord(timestamp int64) (to *[]byte, delta int64) {
	h := &b.header
	if !b.hasBase {
		b.SetBaseTimestamp(timestamp)
	}
	delta = timestamp - h.BaseTimestamp
	if (delta < 0) != (timestamp < h.BaseTimestamp) || h.RecordCount == math.MaxInt32 {
		b.err = ErrTooLarge
	}
	if b.scratch != nil {
		return &b.scratch.b, delta
	}
	return &b.dst, delta
}

func (b *Builder) endRecord(timestamp int64) {
	h := &b.header
	h.RecordCount++
	h.LastOffsetDelta++
	if !b.o.LogAppendTime {
		h.MaxTimestamp = max(h.MaxTimestamp, timestamp)
	}
	if b.Size() > math.MaxInt32-LengthEnd {
		b.err = ErrTooLarge
	}
}

// Build finishes the batch and returns dst with the batch appended. An empty batch is an error. On error, dst has its
// original length. Call Reset before reusing b.
func (b *Builder) Build() ([]byte, error) {
	if b.scratch != nil {
		if b.err == nil {
			b.dst, b.err = CompressLevel(b.dst, b.o.Codec, b.scratch.b, b.o.Level)
		}
		putScratch(b.scratch)
		b.scratch = nil
	}
	if b.err == nil && b.header.RecordCount == 0 {
		b.err = errEmpty
	}
	if b.err == nil {
		b.err = b.finishHeader()
	}
	if b.err != nil {
		return b.dst[:b.start], b.err
	}
	return b.dst, nil
}

func (b *Builder) finishHeader() error {
	batch := b.dst[b.start:]
	if !b.o.SkipChecksum {
		return finishHeader(batch, &b.header)
	}
	if len(batch) > math.MaxInt32-LengthEnd {
		return ErrTooLarge
	}
	b.header.Length = int32(len(batch) - LengthEnd)
	AppendHeader(batch[:0], b.header)
	return nil
}

// finishHeader computes h's length and checksum and writes h to the start of batch.
func finishHeader(batch []byte, h *Header) error {
	if len(batch) > math.MaxInt32-LengthEnd {
		return ErrTooLarge
	}
	h.Length = int32(len(batch) - LengthEnd)
	AppendHeader(batch[:0], *h)
	UpdateCRC(batch)
	h.CRC = binary.BigEndian.Uint32(batch[offsetOfCRC:])
	return nil
}
