package schemaid

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
)

// The record headers that can identify the schemas of the key and the value. The last one of a name overrides the ID
// at the start of the data, unless its value is null.
const (
	KeyHeader   = "__key_schema_id"
	ValueHeader = "__value_schema_id"
)

// An encoded ID is a magic byte, followed by a big-endian number or a GUID.
const (
	numberMagic, numberBytes = 0, 1 + 4
	guidMagic, guidBytes     = 1, 1 + 16
)

// The errors of FromPrefix and FromHeader. Each text continues a sentence that starts with "the key" or "the value".
var (
	ErrMissing         = errors.New("has no schema ID")
	ErrTruncated       = errors.New("is too short for a schema ID")
	ErrMalformedHeader = errors.New("has a malformed schema ID header")
)

// ID identifies a schema by its number, which is positive, or else by its GUID.
type ID struct {
	Number int32
	GUID   [16]byte
}

// IsGUID reports whether id has no number.
func (id ID) IsGUID() bool { return id.Number == 0 }

// String returns the number or the GUID as the registry's API spells it.
func (id ID) String() string {
	if !id.IsGUID() {
		return strconv.Itoa(int(id.Number))
	}
	g := id.GUID
	return fmt.Sprintf("%x-%x-%x-%x-%x", g[:4], g[4:6], g[6:8], g[8:10], g[10:])
}

// FromPrefix returns the ID at the start of a key or value, and the data after it. It fails with ErrMissing or
// ErrTruncated.
func FromPrefix(data []byte) (id ID, payload []byte, err error) {
	if n := prefixNumber(data); n > 0 {
		return ID{Number: n}, data[numberBytes:], nil
	}
	if len(data) >= guidBytes && data[0] == guidMagic {
		return ID{GUID: [16]byte(data[1:])}, data[guidBytes:], nil
	}
	if len(data) > 0 && len(data) < numberBytes && data[0] == numberMagic {
		return ID{}, nil, ErrTruncated
	}
	return ID{}, nil, ErrMissing
}

// prefixNumber returns the number at the start of data. Only a positive result is an ID: a small integer also starts
// with zeros, but no schema has the ID 0.
func prefixNumber(data []byte) int32 {
	if len(data) < numberBytes || data[0] != numberMagic {
		return 0
	}
	return int32(binary.BigEndian.Uint32(data[1:]))
}

// FromHeader returns the ID in the value of a KeyHeader or ValueHeader, and the bytes after it, which are Protobuf's
// message indexes. It fails with ErrMalformedHeader.
func FromHeader(header []byte) (id ID, indexes []byte, err error) {
	if id, indexes, err = FromPrefix(header); err != nil {
		return ID{}, nil, ErrMalformedHeader
	}
	return id, indexes, nil
}
