package recordbatch

import (
	"encoding/binary"
	"hash/crc32"
)

// castagnoli is the CRC-32C table, which hash/crc32 accelerates in hardware.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum returns the CRC-32C of the batch b, from its attributes field to its end.
func Checksum(b []byte) uint32 {
	return crc32.Checksum(b[offsetOfAttributes:], castagnoli)
}

// CheckCRC verifies the checksum of b, which is exactly one batch. It returns ErrShort if b is shorter than a header
// and ErrCRC if the checksum does not match.
func CheckCRC(b []byte) error {
	if len(b) < HeaderSize {
		return ErrShort
	}
	if Checksum(b) != binary.BigEndian.Uint32(b[offsetOfCRC:]) {
		return ErrCRC
	}
	return nil
}

// UpdateCRC recomputes the checksum in the header of b, which must be exactly one batch.
func UpdateCRC(b []byte) {
	binary.BigEndian.PutUint32(b[offsetOfCRC:], Checksum(b))
}
