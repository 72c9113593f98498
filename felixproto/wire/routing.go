package wire

import (
	"slices"

	"github.com/felixlog/felix/internal/routing"
)

// Mapping is the algorithm that maps a key's hash to a shard number.
type Mapping uint8

// Shard mappings. The mapping of a stream or cache is fixed at creation.
const (
	MappingModulo   Mapping = 0 // "modulo"
	MappingJumpHash Mapping = 1 // "jump_hash"; only for streams
	MappingHashTag  Mapping = 2 // "hash_tag"; only for caches
)

var mappingNames = [...]string{"modulo", "jump_hash", "hash_tag"}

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
	switch m {
	case MappingJumpHash:
		return routing.Jump(key, n)
	case MappingHashTag:
		return routing.HashTag(key, n)
	default:
		return routing.Modulo(key, n)
	}
}

// codeRouting codes the routing field, which is omitted for MappingModulo.
func codeRouting(c *coder, m *Mapping) {
	var name string
	if c.encoding && *m != MappingModulo {
		name = m.String()
	}
	enumOmitZero(c, "routing", &name, mappingNames[:]...)
	if i := slices.Index(mappingNames[:], name); !c.encoding && i >= 0 {
		*m = Mapping(i)
	}
}
