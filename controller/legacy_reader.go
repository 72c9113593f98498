package controller

import (
	"encoding/binary"
	"fmt"

	"github.com/felixlog/felix/internal/ids"
)

// reader decodes the legacy formats. Errors are sticky: after the first one, all reads return zero values. Check
// err before using the results.
type reader struct {
	b   []byte
	err error
}

func (r *reader) fail(desc string) {
	if r.err == nil {
		r.err = fmt.Errorf("%w: %s with %d bytes left", ErrCorrupt, desc, len(r.b))
	}
	r.b = nil
}

func (r *reader) byte() byte {
	if len(r.b) == 0 {
		r.fail("missing byte")
		return 0
	}
	v := r.b[0]
	r.b = r.b[1:]
	return v
}

func (r *reader) bool() bool {
	v := r.byte()
	if v > 1 {
		r.fail("bad boolean")
	}
	return v == 1
}

func (r *reader) uint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.fail("bad number")
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *reader) int() int64 {
	v, n := binary.Varint(r.b)
	if n <= 0 {
		r.fail("bad number")
		return 0
	}
	r.b = r.b[n:]
	return v
}

// int32 reads a varint that must fit in 32 bits.
func (r *reader) int32() int32 {
	v := r.int()
	if v != int64(int32(v)) {
		r.fail("number out of range")
		return 0
	}
	return int32(v)
}

func (r *reader) int16() int16 {
	v := r.int()
	if v != int64(int16(v)) {
		r.fail("number out of range")
		return 0
	}
	return int16(v)
}

// count reads a list length and checks it against the remaining input. size is the minimum element size and must be
// positive.
func (r *reader) count(size int) int {
	v := r.uint()
	if v > uint64(len(r.b)/size) {
		r.fail("list length exceeds the input")
		return 0
	}
	return int(v)
}

func (r *reader) text() string {
	n := r.count(1)
	s := string(r.b[:n])
	r.b = r.b[n:]
	return s
}

func (r *reader) id() ids.TopicID {
	var t ids.TopicID
	if len(r.b) < len(t) {
		r.fail("missing topic id")
		return t
	}
	copy(t[:], r.b)
	r.b = r.b[len(t):]
	return t
}

// end returns the first decoding error, or an error if input remains.
func (r *reader) end() error {
	if r.err == nil && len(r.b) > 0 {
		r.fail("trailing bytes")
	}
	return r.err
}
