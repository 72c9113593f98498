package routing

import "bytes"

// Hash returns the routing hash of key: 64-bit FNV-1a followed by the SplitMix64 finalizer. The finalizer is needed
// because the low bits of FNV-1a, which Modulo uses, depend too little on the start of the key.
func Hash(key []byte) uint64 {
	h := uint64(0xcbf29ce484222325)
	for _, c := range key {
		h = (h ^ uint64(c)) * 0x00000100000001b3
	}
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}

// Modulo maps key to one of n shards by taking its hash modulo n. n must be positive.
func Modulo(key []byte, n uint32) uint32 { return uint32(Hash(key) % uint64(n)) }

// HashTag is like Modulo, but if key has a non-empty text between its first '{' and the next '}', it hashes only that
// text. This is the rule of Redis Cluster.
func HashTag(key []byte, n uint32) uint32 {
	if start := bytes.IndexByte(key, '{') + 1; start > 0 {
		if length := bytes.IndexByte(key[start:], '}'); length > 0 {
			key = key[start : start+length]
		}
	}
	return Modulo(key, n)
}

// Jump maps key to one of n shards with Lamping and Veach's jump consistent hash. n must be positive.
func Jump(key []byte, n uint32) uint32 {
	h, b, j := Hash(key), int64(-1), int64(0)
	for j < int64(n) {
		b = j
		h = h*2862933555777941757 + 1
		// The protocol requires float64 arithmetic with the division done first.
		j = int64(float64(b+1) * (float64(1<<31) / float64(h>>33+1)))
	}
	return uint32(b)
}
