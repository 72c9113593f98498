package cache

import (
	"encoding/binary"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log/recordbatch"
)

// CommitHeader is the key of the record header that holds a commit's state changes. Kafka clients see it as an
// ordinary header.
const CommitHeader = recordbatch.CommitHeader

// Change sets or deletes one key in an entity's state. Each entity has its own key space.
type Change struct {
	Key    string
	Value  []byte // non-nil unless Delete is set
	Delete bool
}

// A commit is encoded as a version byte followed by its changes. Each change is an operation byte, the key and, for a
// put, the value. Keys and values have a uvarint length prefix.
const (
	commitVersion = 1
	opPut         = 1
	opDelete      = 2
)

var errMalformedCommit = errcode.New(errcode.InvalidRecord, "cache: malformed commit header")

// AppendCommit appends the encoding of changes.
func AppendCommit(dst []byte, changes []Change) []byte {
	dst = append(dst, commitVersion)
	for _, c := range changes {
		op := byte(opPut)
		if c.Delete {
			op = opDelete
		}
		dst = append(dst, op)
		dst = binary.AppendUvarint(dst, uint64(len(c.Key)))
		dst = append(dst, c.Key...)
		if !c.Delete {
			dst = binary.AppendUvarint(dst, uint64(len(c.Value)))
			dst = append(dst, c.Value...)
		}
	}
	return dst
}

// ParseCommit decodes the output of AppendCommit. The values alias b. Errors have the kind InvalidRecord.
func ParseCommit(b []byte) ([]Change, error) {
	if len(b) == 0 || b[0] != commitVersion {
		return nil, errMalformedCommit
	}
	b = b[1:]
	var out []Change
	for len(b) > 0 {
		op := b[0]
		if op != opPut && op != opDelete {
			return nil, errMalformedCommit
		}
		key, rest, ok := cutLengthPrefixed(b[1:])
		if !ok {
			return nil, errMalformedCommit
		}
		c := Change{Key: string(key), Delete: op == opDelete}
		if !c.Delete {
			if c.Value, rest, ok = cutLengthPrefixed(rest); !ok {
				return nil, errMalformedCommit
			}
		}
		out = append(out, c)
		b = rest
	}
	return out, nil
}

// cutLengthPrefixed splits a byte string with a uvarint length prefix off the front of b.
func cutLengthPrefixed(b []byte) (value, rest []byte, ok bool) {
	n, size := binary.Uvarint(b)
	if size <= 0 || n > uint64(len(b)-size) {
		return nil, nil, false
	}
	return b[size : size+int(n) : size+int(n)], b[size+int(n):], true
}
