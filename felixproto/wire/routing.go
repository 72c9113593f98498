package wire

import "github.com/felixlog/felix/internal/routing"

// Mapping is the algorithm that maps a key's hash to a shard number.
type Mapping uint8

// Shard mappings. A stream's mapping is fixed at creation. Caches and counters always use MappingModulo.
const (
	MappingModulo   Mapping = 0 // "modulo"
	MappingJumpHash Mapping = 1 // "jump_hash"
)

var mappingNames = [...]string{"modulo", "jump_hash"}

// String returns the mapping's wire name.
func (m Mapping) String() string {
	if int(m) < len(mappingNames) {
		return mappingNames[m]
	}
	return "unknown"
}

// ShardOf returns the shard for key among n shards. A nil key selects shard 0, but an empty key is hashed. The result
// is part of the protocol and must never change.
func ShardOf(key []byte, n uint32, m Mapping) uint32 {
	if key == nil || n <= 1 {
		return 0
	}
	if m == MappingJumpHash {
		return routing.Jump(key, n)
	}
	return routing.Modulo(key, n)
}
