package wire

import "github.com/felixlog/felix/internal/routing"

// Mapping is how the hash of a key becomes a shard number.
type Mapping uint8

// The mappings. A stream keeps the one it was made with; caches and counters always have MappingModulo.
const (
	MappingModulo   Mapping = 0 // "modulo"
	MappingJumpHash Mapping = 1 // "jump_hash"
)

var mappingNames = [...]string{"modulo", "jump_hash"}

// String is the name on the wire.
func (m Mapping) String() string {
	if int(m) < len(mappingNames) {
		return mappingNames[m]
	}
	return "unknown"
}

// ShardOf is the shard of a key among n shards: shard 0 if there is no key (nil; an empty one is hashed) or at most one shard. Client
// and server must agree on it for ever. Source: spec/felix-wire.md 6.
func ShardOf(key []byte, n uint32, m Mapping) uint32 {
	if key == nil || n <= 1 {
		return 0
	}
	if m == MappingJumpHash {
		return routing.Jump(key, n)
	}
	return routing.Modulo(key, n)
}

// KeyHash is the hash that keys are routed by: 64-bit FNV-1a and a finalizer.
func KeyHash(key []byte) uint64 { return routing.Hash(key) }
