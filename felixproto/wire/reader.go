package wire

import (
	"encoding/binary"
	"unicode/utf8"
)

// reader decodes big-endian fields from a binary payload. The first fault is sticky: all later reads return zero
// values.
type reader struct {
	b     []byte
	fault Fault
}

func (r *reader) fail(f Fault) {
	if r.fault == FaultNone {
		r.fault = f
	}
	r.b = nil
}

// next consumes n bytes and returns them without spare capacity. It returns nil if the input is too short.
func (r *reader) next(n int) []byte {
	if n > len(r.b) {
		r.fail(FaultTruncated)
		return nil
	}
	out := r.b[:n:n]
	r.b = r.b[n:]
	return out
}

func (r *reader) u8() uint8 {
	if b := r.next(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *reader) u16() uint16 {
	if b := r.next(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (r *reader) u32() uint32 {
	if b := r.next(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (r *reader) u64() uint64 {
	if b := r.next(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// count reads a u32 number of items, and checks that the input can hold that many of at least minBytes each.
func (r *reader) count(minBytes int) int {
	n := r.u32()
	if int64(n) > int64(len(r.b)/minBytes) {
		r.fail(FaultTruncated)
		return 0
	}
	return int(n)
}

// bytes16 reads a byte string with a u16 length prefix.
func (r *reader) bytes16() []byte { return r.next(int(r.u16())) }

// text16 is like bytes16, but requires valid UTF-8.
func (r *reader) text16() []byte { return r.checkUTF8(r.bytes16()) }

func (r *reader) checkUTF8(b []byte) []byte {
	if !utf8.Valid(b) {
		r.fail(FaultUTF8)
	}
	return b
}
