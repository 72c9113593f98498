package recordbatch

import (
	"encoding/binary"

	"github.com/felixlog/felix/internal/errcode"
)

const (
	// minOldLength is the smallest length field that Kafka accepts in any message format.
	minOldLength = 14
)

// SplitProduce extracts the single batch from the records field of a Produce request, with the same errors as Kafka
// 4.3. It checks only lengths and magic bytes; Validate checks the rest.
//
// Like Kafka, it ignores trailing bytes that are too short to be a batch. Unlike Kafka, it rejects a truncated second
// batch instead of dropping it.
//
// The error kind is InvalidRecord unless there is exactly one complete batch, or CorruptBatch for an invalid length
// or magic byte.
func SplitProduce(records []byte) (batch []byte, err error) {
	size, err := batchSize(records)
	if err != nil {
		return nil, err
	}
	if size == 0 || size > len(records) {
		return nil, reject(errcode.InvalidRecord, "no complete batch in the %d bytes sent", len(records))
	}
	tail := records[size:]
	tailSize, err := batchSize(tail)
	if err != nil {
		return nil, err
	}
	if tailSize != 0 && (tailSize <= len(tail) || len(tail) >= HeaderSize) {
		return nil, reject(errcode.InvalidRecord, "more than one batch for one partition")
	}
	return records[:size:size], nil
}

// batchSize returns the declared size of the batch at the start of b, or 0 if b is too short to contain the length
// and magic byte.
func batchSize(b []byte) (int, error) {
	if len(b) < LengthEnd {
		return 0, nil
	}
	length := int32(binary.BigEndian.Uint32(b[offsetOfLength:]))
	if length < minOldLength {
		return 0, ErrLength
	}
	if len(b) <= offsetOfMagic {
		return 0, nil
	}
	if b[offsetOfMagic] > Magic {
		return 0, ErrMagic
	}
	return int(length) + LengthEnd, nil
}
