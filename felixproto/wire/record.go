package wire

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// Limits of a published record.
const (
	MaxKeyBytes   = maxLen16
	MaxValueBytes = 12_000_000
	MaxHeaders    = 1024
	// MaxHeaderBytes limits the total size of a record's header keys and values.
	MaxHeaderBytes = 1 << 20
)

// MaxRecordBytes limits the encoded size of a delivered record. Every record within the limits above fits, but a Kafka
// producer can write larger ones.
const MaxRecordBytes = 14_000_000

// Record is the content of a payload in a frame with FlagRecords. It is encoded like the end of a Kafka record
// (KIP-82), so that the server can copy it to and from the log: key, value, header count, and each header's key and
// value. The count and the length before each field are zigzag varints, and the length -1 means null.
//
// A server sends an empty payload in place of a record that is too large.
type Record struct {
	// Key and Value are nil if they are null.
	Key, Value []byte
	Headers    []RecordHeader
}

// RecordHeader is a header of a record. Headers keep their order, and keys may repeat.
type RecordHeader struct {
	Key string
	// Value is nil if it is null.
	Value []byte
}

// Size returns the encoded size of r.
func (r *Record) Size() int {
	n := fieldSize(len(r.Key)) + fieldSize(len(r.Value)) + varintSize(len(r.Headers))
	for _, h := range r.Headers {
		n += fieldSize(len(h.Key)) + fieldSize(len(h.Value))
	}
	return n
}

func fieldSize(n int) int { return varintSize(n) + n }

func varintSize(n int) int { return bits.Len(uint(n))/7 + 1 }

// CheckLimits returns the limit that r exceeds, or FaultNone if it can be published.
func (r *Record) CheckLimits() Fault {
	headerBytes := 0
	for _, h := range r.Headers {
		headerBytes += len(h.Key) + len(h.Value)
	}
	return checkLimits(len(r.Key), len(r.Value), len(r.Headers), headerBytes)
}

func checkLimits(keyBytes, valueBytes, headers, headerBytes int) Fault {
	switch {
	case keyBytes > MaxKeyBytes:
		return FaultKeyTooLarge
	case valueBytes > MaxValueBytes:
		return FaultValueTooLarge
	case headers > MaxHeaders:
		return FaultTooManyHeaders
	case headerBytes > MaxHeaderBytes:
		return FaultHeadersTooLarge
	}
	return FaultNone
}

// AppendRecord is like AppendPayload for the encoding of r, which must be smaller than 2 GiB.
func AppendRecord(dst []byte, r *Record) []byte {
	start := len(dst)
	dst = appendField(appendField(append(dst, 0, 0, 0, 0), r.Key), r.Value)
	dst = appendCount(dst, len(r.Headers))
	for _, h := range r.Headers {
		dst = appendField(append(appendCount(dst, len(h.Key)), h.Key...), h.Value)
	}
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-payloadPrefix))
	return dst
}

// Encode returns the encoding of r, which must be smaller than 2 GiB.
func (r *Record) Encode() []byte {
	return AppendRecord(make([]byte, 0, payloadPrefix+r.Size()), r)[payloadPrefix:]
}

// ParseRecord is the inverse of Encode, for a record within the limits of a publish. The key and all values alias b.
func ParseRecord(b []byte) (r Record, _ Fault) {
	if _, _, headers, _ := parseRecordStart(b); headers > MaxHeaders { // before their memory is allocated
		return Record{}, FaultTooManyHeaders
	}
	var err error
	if r.Key, r.Value, r.Headers, err = new(RecordDecoder).Decode(b); err != nil {
		return Record{}, FaultRecord
	}
	return r, r.CheckLimits()
}

// nullLength is the zigzag encoding of -1.
const nullLength = 1

func appendCount(dst []byte, n int) []byte { return binary.AppendUvarint(dst, uint64(n)<<1) }

func appendField(dst, b []byte) []byte {
	if b == nil {
		return append(dst, nullLength)
	}
	return append(appendCount(dst, len(b)), b...)
}

// malformed is the position that the functions below return for invalid input. They also accept it, so a caller needs
// to check only the last position.
const malformed = math.MaxInt

// parseLength decodes the varint at b[pos:]. It must be -1, or at most the number of bytes that follow it.
func parseLength(b []byte, pos int) (n, next int) {
	var u uint64
	for shift := uint(0); pos < len(b) && shift < 7*binary.MaxVarintLen32; shift += 7 {
		c := b[pos]
		pos++
		u |= uint64(c&0x7F) << shift
		switch {
		case c >= 0x80:
		case c == 0 && shift > 0:
			// The record is stored unchanged, and readers of the log reject a varint that is longer than necessary.
			return -1, malformed
		case u == nullLength:
			return -1, pos
		case u&1 == 0 && u>>1 <= uint64(len(b)-pos):
			return int(u >> 1), pos
		default:
			return -1, malformed
		}
	}
	return -1, malformed
}

func parseField(b []byte, pos int) (field []byte, next int) {
	n, pos := parseLength(b, pos)
	if n < 0 {
		return nil, pos
	}
	return b[pos : pos+n : pos+n], pos + n
}

func parseRecordHeader(b []byte, pos int) (key, value []byte, next int) {
	if key, pos = parseField(b, pos); key == nil {
		return nil, nil, malformed
	}
	value, pos = parseField(b, pos)
	return key, value, pos
}

// parseRecordStart decodes the fields before a record's first header.
func parseRecordStart(b []byte) (key, value []byte, headers, next int) {
	key, pos := parseField(b, 0)
	value, pos = parseField(b, pos)
	headers, pos = parseLength(b, pos)
	if headers < 0 || headers > (len(b)-pos)/2 { // a header has at least two bytes
		return nil, nil, 0, malformed
	}
	return key, value, headers, pos
}

// validateRecords checks the format and the limits of published records. It returns the total size of their fields,
// and whether any has headers.
func validateRecords(p Payloads) (bytes int, hasHeaders bool, _ Fault) {
	for b := range p.All() {
		key, value, headers, pos := parseRecordStart(b)
		headerBytes := 0
		for range headers {
			var k, v []byte
			k, v, pos = parseRecordHeader(b, pos)
			headerBytes += len(k) + len(v)
		}
		if pos != len(b) {
			return 0, false, FaultRecord
		}
		if fault := checkLimits(len(key), len(value), headers, headerBytes); fault != FaultNone {
			return 0, false, fault
		}
		bytes += len(key) + len(value) + headerBytes
		hasHeaders = hasHeaders || headers > 0
	}
	return bytes, hasHeaders, FaultNone
}

// RecordDecoder decodes a sequence of records with few allocations. The zero value is ready to use. It is not safe for
// concurrent use.
type RecordDecoder struct {
	// Remaining is an optional estimate of the number of records still to decode. Their headers are allocated together.
	Remaining int

	free []RecordHeader
	keys [8]string // the latest header key at each position, because records usually have the same ones
}

// maxSharedHeaders limits the headers that several records share in one allocation.
const maxSharedHeaders = 256

// Decode parses a payload. The key and all values alias b. It does not apply the limits of a publish, and allocates at
// most 20 bytes per input byte for headers. Errors are DecodeErrors with FaultRecord.
func (d *RecordDecoder) Decode(b []byte) (key, value []byte, headers []RecordHeader, err error) {
	key, value, n, pos := parseRecordStart(b)
	if n > len(d.free) {
		d.free = make([]RecordHeader, max(n, min(n*d.Remaining, maxSharedHeaders)))
	}
	d.Remaining--
	if n > 0 {
		headers, d.free = d.free[:n:n], d.free[n:]
	}
	for i := range headers {
		var k []byte
		k, headers[i].Value, pos = parseRecordHeader(b, pos)
		latest := &d.keys[i%len(d.keys)]
		if *latest != string(k) {
			*latest = string(k)
		}
		headers[i].Key = *latest
	}
	if pos != len(b) {
		return nil, nil, nil, &DecodeError{Fault: FaultRecord, Action: EndStream}
	}
	return key, value, headers, nil
}
