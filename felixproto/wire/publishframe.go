package wire

import (
	"encoding/binary"
	"math"
)

// AckMode is the kind of acknowledgement that a publish requests.
type AckMode uint8

// Ack modes and their binary values. AckNone is encoded by omitting FlagAcked.
const (
	AckNone       AckMode = 0
	AckPerMessage AckMode = 1
	AckPerBatch   AckMode = 2
)

// correlationSize is the size of an acked publish's prefix: a u64 request ID and a u8 ack mode.
const correlationSize = 9

// maxLen16 is the largest length that fits a u16 prefix.
const maxLen16 = math.MaxUint16

// BinaryPublish is a publish request in binary form. Its payload has these fields, in order:
//
//   - with FlagAcked: u64 request ID, u8 ack mode
//   - with FlagIdempotent: u64 producer ID, u64 sequence
//   - with FlagKeyed: u16 length and key
//   - with FlagRecords: u32 shard
//   - tenant, namespace and stream, each with a u16 length prefix
//   - u32 count, then each payload with a u32 length prefix
type BinaryPublish struct {
	// RequestID is ignored if no ack is requested.
	RequestID uint64
	// Ack is AckPerBatch when Idempotent is set.
	Ack AckMode
	// Idempotent enables ProducerID and Sequence. Sequence numbers the batches of one producer and shard, starting at
	// 0.
	Idempotent bool
	ProducerID uint64
	Sequence   uint64
	// Key routes the whole batch and is at most 65,535 bytes. Nil means no key, which differs from an empty key.
	Key []byte
	// TenantID, Namespace and Stream are UTF-8, at most 65,535 bytes each.
	TenantID  []byte
	Namespace []byte
	Stream    []byte
	// Payloads may be empty.
	Payloads Payloads
	// Whole means that each payload is an encoded Record, and that Shard replaces Key.
	Whole bool
	Shard uint32
	// RecordBytes is the total size of the keys, values and headers. The parser sets it if Whole is true.
	RecordBytes int
	// HasHeaders reports whether any record has headers. The parser sets it.
	HasHeaders bool
}

// Flags returns the frame flags implied by p's fields.
func (p *BinaryPublish) Flags() Flags {
	f := FlagPublishBatch
	if p.Ack != AckNone || p.Idempotent {
		f |= FlagAcked
	}
	if p.Idempotent {
		f |= FlagIdempotent
	}
	if p.Whole {
		f |= FlagRecords
	} else if p.Key != nil {
		f |= FlagKeyed
	}
	return f
}

// AppendBinaryPublish appends p as a complete frame. An idempotent publish always uses AckPerBatch. If the key, a
// name or the frame is too large, it returns dst unchanged and ErrTooLong.
func AppendBinaryPublish(dst []byte, p *BinaryPublish) ([]byte, error) {
	names := len(p.TenantID) + len(p.Namespace) + len(p.Stream)
	if max(len(p.Key), len(p.TenantID), len(p.Namespace), len(p.Stream)) > maxLen16 ||
		int64(len(p.Payloads.encoded)) > math.MaxUint32-int64(names+len(p.Key)+64) {
		return dst, ErrTooLong
	}
	flags := p.Flags()
	start := len(dst)
	dst = BeginFrame(dst, flags)
	if flags.Has(FlagAcked) {
		mode := AckPerBatch
		if p.Ack == AckPerMessage && !p.Idempotent {
			mode = AckPerMessage
		}
		dst = append(binary.BigEndian.AppendUint64(dst, p.RequestID), byte(mode))
	}
	if p.Idempotent {
		dst = binary.BigEndian.AppendUint64(dst, p.ProducerID)
		dst = binary.BigEndian.AppendUint64(dst, p.Sequence)
	}
	if p.Whole {
		dst = binary.BigEndian.AppendUint32(dst, p.Shard)
	} else if p.Key != nil {
		dst = appendBytes16(dst, p.Key)
	}
	dst = appendBytes16(dst, p.TenantID)
	dst = appendBytes16(dst, p.Namespace)
	dst = appendBytes16(dst, p.Stream)
	dst = AppendPayloads(dst, p.Payloads)
	EndFrame(dst[start:])
	return dst, nil
}

// appendBytes16 appends b with a u16 length prefix. b must be at most 65,535 bytes.
func appendBytes16[B string | []byte](dst []byte, b B) []byte {
	return append(binary.BigEndian.AppendUint16(dst, uint16(len(b))), b...)
}

// ParseBinaryPublish parses and fully validates a payload with LayoutPublish. The result aliases b. It does not
// allocate.
//
// Errors are DecodeErrors. If the request ID of an acked publish could be read, the error includes it and has the
// action Continue. Otherwise the action is EndStream.
func ParseBinaryPublish(flags Flags, b []byte) (BinaryPublish, error) {
	var p BinaryPublish
	if layout, legal := flags.Layout(); !legal || layout != LayoutPublish {
		return p, &DecodeError{Fault: FaultFlags, Action: EndStream}
	}
	r := reader{b: b}
	if flags.Has(FlagAcked) {
		p.RequestID = r.u64()
		p.Ack = AckMode(r.u8())
		if p.Ack != AckPerBatch && (p.Ack != AckPerMessage || flags.Has(FlagIdempotent)) {
			r.fail(FaultValue)
		}
	}
	if flags.Has(FlagIdempotent) {
		p.Idempotent = true
		p.ProducerID = r.u64()
		p.Sequence = r.u64()
	}
	if flags.Has(FlagKeyed) {
		p.Key = r.bytes16()
	}
	if flags.Has(FlagRecords) {
		p.Whole, p.Shard = true, r.u32()
	}
	p.TenantID = r.text16()
	p.Namespace = r.text16()
	p.Stream = r.text16()
	if r.fault == FaultNone {
		p.Payloads, r.fault = parsePayloads(r.b)
	}
	if r.fault == FaultNone && p.Whole {
		p.RecordBytes, p.HasHeaders, r.fault = validateRecords(p.Payloads)
	}
	if r.fault == FaultNone {
		return p, nil
	}
	err := &DecodeError{Fault: r.fault, Action: EndStream}
	if flags.Has(FlagAcked) && len(b) >= correlationSize {
		err.Action, err.RequestID = Continue, Some(binary.BigEndian.Uint64(b))
	}
	return BinaryPublish{}, err
}
