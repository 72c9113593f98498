package wire

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/felixlog/felix/internal/ids"
)

// ErrMalformed reports a request that cannot be decoded.
var ErrMalformed = errors.New("malformed request")

// Reader decodes Kafka primitives from a byte slice. Errors are sticky: after the first one every read returns zero,
// so callers can check Failed once at the end. Reader does not allocate; returned slices point into the input.
type Reader struct {
	b   []byte
	bad bool
}

// NewReader returns a Reader that reads from b.
func NewReader(b []byte) Reader { return Reader{b: b} }

// Failed reports whether any read has failed.
func (r *Reader) Failed() bool { return r.bad }

// Rest returns the unread input.
func (r *Reader) Rest() []byte { return r.b }

// Fail marks the input as malformed.
func (r *Reader) Fail() {
	r.bad = true
	r.b = nil
}

// next consumes and returns n bytes.
func (r *Reader) next(n int) []byte {
	if n < 0 || n > len(r.b) {
		r.Fail()
		return nil
	}
	out := r.b[:n:n]
	r.b = r.b[n:]
	return out
}

// Int8 reads a signed byte.
func (r *Reader) Int8() int8 {
	if b := r.next(1); b != nil {
		return int8(b[0])
	}
	return 0
}

// Int16 reads a big-endian int16.
func (r *Reader) Int16() int16 {
	if b := r.next(2); b != nil {
		return int16(binary.BigEndian.Uint16(b))
	}
	return 0
}

// Int32 reads a big-endian int32.
func (r *Reader) Int32() int32 {
	if b := r.next(4); b != nil {
		return int32(binary.BigEndian.Uint32(b))
	}
	return 0
}

// Int64 reads a big-endian int64.
func (r *Reader) Int64() int64 {
	if b := r.next(8); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

// UUID reads a 16-byte topic ID.
func (r *Reader) UUID() ids.TopicID {
	if b := r.next(16); b != nil {
		return ids.TopicID(b)
	}
	return ids.TopicID{}
}

// Uvarint reads an unsigned varint of at most 32 bits.
func (r *Reader) Uvarint() uint32 {
	var v uint64
	for i := range 5 {
		if i >= len(r.b) {
			break
		}
		c := r.b[i]
		v |= uint64(c&0x7f) << (7 * i)
		if c < 0x80 {
			if v > math.MaxUint32 {
				break
			}
			r.b = r.b[i+1:]
			return uint32(v)
		}
	}
	r.Fail()
	return 0
}

// length reads a length prefix and returns -1 for null. wide selects the int32 prefix of bytes and arrays instead of
// the int16 prefix of strings.
func (r *Reader) length(flexible, wide bool) int {
	switch {
	case flexible:
		return int(r.Uvarint()) - 1
	case wide:
		return int(r.Int32())
	default:
		return int(r.Int16())
	}
}

// StringBytes reads a nullable string. ok is false for null.
//
// As in Kafka, a string has at most 32,767 bytes, even where its length prefix could express more. A longer one could
// not be encoded again, so storing it would break other clients' responses, such as the list of groups.
func (r *Reader) StringBytes(flexible bool) (s []byte, ok bool) {
	n := r.length(flexible, false)
	if n > math.MaxInt16 {
		r.Fail()
		return nil, false
	}
	return r.sized(n)
}

// Bytes reads a nullable byte string. ok is false for null.
func (r *Reader) Bytes(flexible bool) (b []byte, ok bool) {
	return r.sized(r.length(flexible, true))
}

// sized reads a value whose length prefix was n. A length of -1 means null.
func (r *Reader) sized(n int) (b []byte, ok bool) {
	if n < 0 {
		if n < -1 {
			r.Fail()
		}
		return nil, false
	}
	b = r.next(n)
	return b, !r.bad
}

// ArrayLen reads an array length and returns -1 for null. It fails if the remaining input cannot hold that many
// elements of minElemBytes, which must be positive.
func (r *Reader) ArrayLen(flexible bool, minElemBytes int) int {
	n := r.length(flexible, true)
	if n < -1 || n > len(r.b)/minElemBytes {
		r.Fail()
		return 0
	}
	if r.bad {
		return 0
	}
	return n
}

// SkipTags skips a tagged field section and returns the number of fields.
func (r *Reader) SkipTags() int { return r.Tags(nil) }

// Tags reads a tagged field section, calls visit (if not nil) for each field and returns the number of fields. It
// fails immediately if the remaining input cannot hold that many.
func (r *Reader) Tags(visit func(tag uint32, content []byte)) int {
	n := r.Uvarint()
	if int64(n) > int64(len(r.b)/2) {
		r.Fail()
		return 0
	}
	for range n {
		tag := r.Uvarint()
		content := r.next(int(r.Uvarint()))
		if r.bad {
			return 0
		}
		if visit != nil {
			visit(tag, content)
		}
	}
	return int(n)
}

// RequestHeader is a Kafka request header.
type RequestHeader struct {
	Key           int16
	Version       int16
	CorrelationID int32
	ClientID      []byte // nil if null
}

// FixedHeader reads the API key, version and correlation ID, which all header versions share.
func (r *Reader) FixedHeader() RequestHeader {
	return RequestHeader{Key: r.Int16(), Version: r.Int16(), CorrelationID: r.Int32()}
}

// RestOfHeader reads the client ID, which is never compact, and skips the tagged fields of a flexible header.
func (r *Reader) RestOfHeader(h *RequestHeader, flexible bool) {
	h.ClientID, _ = r.StringBytes(false)
	if flexible {
		r.SkipTags()
	}
}
