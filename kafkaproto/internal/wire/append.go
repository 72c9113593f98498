package wire

import (
	"encoding/binary"
)

// AppendInt16 appends a big-endian int16.
func AppendInt16(dst []byte, v int16) []byte { return binary.BigEndian.AppendUint16(dst, uint16(v)) }

// AppendInt32 appends a big-endian int32.
func AppendInt32(dst []byte, v int32) []byte { return binary.BigEndian.AppendUint32(dst, uint32(v)) }

// AppendInt64 appends a big-endian int64.
func AppendInt64(dst []byte, v int64) []byte { return binary.BigEndian.AppendUint64(dst, uint64(v)) }

// AppendUvarint appends an unsigned varint.
func AppendUvarint(dst []byte, v int) []byte { return binary.AppendUvarint(dst, uint64(v)) }

// AppendArrayLen appends the length of a non-null array.
func AppendArrayLen(dst []byte, n int, flexible bool) []byte {
	if flexible {
		return AppendUvarint(dst, n+1)
	}
	return AppendInt32(dst, int32(n))
}

// AppendString appends a non-null string of at most 32,767 bytes.
func AppendString[S ~string | ~[]byte](dst []byte, s S, flexible bool) []byte {
	if flexible {
		return append(AppendUvarint(dst, len(s)+1), s...)
	}
	return append(AppendInt16(dst, int16(len(s))), s...)
}

// AppendNullString appends a null string.
func AppendNullString(dst []byte, flexible bool) []byte {
	if flexible {
		return append(dst, 0)
	}
	return AppendInt16(dst, -1)
}

// AppendErrorMessage appends s, or null if s is empty. It truncates s to 1 KiB so that the length always fits in an
// int16.
func AppendErrorMessage(dst []byte, s string, flexible bool) []byte {
	const limit = 1 << 10
	if s == "" {
		return AppendNullString(dst, flexible)
	}
	return AppendString(dst, s[:min(len(s), limit)], flexible)
}

// AppendEmptyTags appends an empty tagged field section if flexible is true.
func AppendEmptyTags(dst []byte, flexible bool) []byte {
	if flexible {
		return append(dst, 0)
	}
	return dst
}
