package recordbatch

import (
	"fmt"

	"github.com/felixlog/felix/internal/errcode"
)

var (
	// ErrShort means that the input ends before the end of the batch.
	ErrShort = errcode.New(errcode.CorruptBatch, "record batch: truncated")
	// ErrCRC means that the batch's checksum does not match its contents.
	ErrCRC = errcode.New(errcode.CorruptBatch, "record batch: checksum does not match")
	// ErrLength means that the header's length field is invalid.
	ErrLength = errcode.New(errcode.CorruptBatch, "record batch: invalid length")
	// ErrMagic means that the magic byte is not a known format version.
	ErrMagic = errcode.New(errcode.CorruptBatch, "record batch: unknown magic")
	// ErrOldFormat means that the input is a v0 or v1 message set. These formats are not supported.
	ErrOldFormat = errcode.New(errcode.UnsupportedFormat, "record batch: message format older than v2")
	// ErrCodec means that the compression codec is unknown.
	ErrCodec = errcode.New(errcode.CorruptBatch, "record batch: unknown compression codec")
	// ErrDecompress means that the compressed data is malformed.
	ErrDecompress = errcode.New(errcode.CorruptBatch, "record batch: malformed compressed data")
	// ErrDecodedTooLarge means that the decompressed records exceed the size limit.
	ErrDecodedTooLarge = errcode.New(errcode.BatchTooLarge, "record batch: decompressed size exceeds the limit")
	// ErrTooLarge means that a batch being built overflows the 31-bit length field or a timestamp delta.
	ErrTooLarge = errcode.New(errcode.BatchTooLarge, "record batch: larger than the format allows")

	// errEmpty is returned by Build if no record was appended.
	errEmpty = errcode.New(errcode.InvalidRecord, "record batch: no records")
)

// reject returns a validation error that applies to the entire batch.
func reject(kind errcode.Kind, format string, args ...any) error {
	return &errcode.RecordError{Code: kind, Index: -1, Text: "record batch: " + fmt.Sprintf(format, args...)}
}

// rejectRecord returns a validation error for the record at index.
func rejectRecord(kind errcode.Kind, index int, format string, args ...any) error {
	return &errcode.RecordError{Code: kind, Index: int32(index), Text: fmt.Sprintf(format, args...)}
}
