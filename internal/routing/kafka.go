package routing

import "encoding/binary"

// Kafka maps key to one of n partitions as the default partitioner of Kafka's Java client does. n must be positive.
func Kafka(key []byte, n uint32) uint32 { return (murmur2(key) & 0x7FFFFFFF) % n }

// murmur2 is Austin Appleby's hash with Kafka's seed.
func murmur2(data []byte) uint32 {
	const (
		seed = 0x9747B28C
		m    = 0x5BD1E995
		r    = 24
	)
	h := seed ^ uint32(len(data))
	for ; len(data) >= 4; data = data[4:] {
		k := binary.LittleEndian.Uint32(data) * m
		k = (k ^ k>>r) * m
		h = h*m ^ k
	}
	switch len(data) {
	case 3:
		h ^= uint32(data[2]) << 16
		fallthrough
	case 2:
		h ^= uint32(data[1]) << 8
		fallthrough
	case 1:
		h = (h ^ uint32(data[0])) * m
	}
	h = (h ^ h>>13) * m
	return h ^ h>>15
}
