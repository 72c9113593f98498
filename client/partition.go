package client

import (
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

// Partitioner selects the shard for records that do not set Record.Shard.
type Partitioner uint8

const (
	// NativeHash (the default) routes keys with the native protocol's hash (see Client.ShardOf). Records without a
	// key go to shard 0.
	NativeHash Partitioner = iota
	// Murmur2 routes keys like Kafka's default partitioner (see KafkaShardOf), so that native and Kafka producers
	// agree on each key's shard. Records without a key stick to a random shard for one full batch (KIP-794). It
	// requires server support for explicit shards, and sends JSON frames, which are a third larger.
	Murmur2
)

// stickyPartitioner chooses shards for keyless records under Murmur2.
type stickyPartitioner struct {
	mu             sync.Mutex
	shard          uint32 // guarded by mu
	bytes, records int    // guarded by mu: remaining allowance before switching shards
}

// choose returns the shard for the given number of records and encoded bytes.
func (s *stickyPartitioner) choose(shards uint32, bytes, records int, o *PublisherOptions) uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bytes < bytes || s.records < records || s.shard >= shards {
		s.shard, s.bytes, s.records = rand.Uint32N(shards), o.MaxBatchBytes, o.MaxBatchRecords
	}
	s.bytes -= bytes
	s.records -= records
	return s.shard
}

// routeTTL is how long a cached shard count is trusted, like Kafka's metadata.max.age.ms. If the stream grows
// meanwhile, explicit shards stay valid and the server routes other records by the new count. Only idempotent
// publishers, whose sequences are per shard, get an error that reveals the change.
const routeTTL = 5 * time.Minute

// ackNoneRouteTTL replaces routeTTL for AckNone publishers, which get no error when a shard moves.
const ackNoneRouteTTL = 20 * time.Second

// jsonFrameOverhead is an upper bound on the size of a JSON publish, excluding names, key and payloads.
const jsonFrameOverhead = 512

// maxJSONPayloadBytes returns the space available for payloads in a JSON publish with the given key.
func (p *Publisher) maxJSONPayloadBytes(key []byte) int { return p.c.maxJSONBodyBytes(p.stream, key) }

// maxJSONBodyBytes returns the space left in a JSON frame after the stream's names and the key. Escaping can expand
// each byte of a name to six.
func (c *Client) maxJSONBodyBytes(s Stream, key []byte) int {
	names := len(c.cfg.Tenant) + len(s.Namespace) + len(s.Name)
	return wire.DefaultMaxFrameBytes - jsonFrameOverhead - 6*names - (4*len(key)/3 + 4)
}

// jsonBytes returns an upper bound on the JSON size of count payloads whose length-prefixed size is encoded.
func jsonBytes(encoded, count int) int {
	if encoded > math.MaxInt/4 {
		return math.MaxInt
	}
	return 4*encoded/3 + count + 1
}

// errExplicitShardUnsupported means that the server would ignore a request's explicit shard.
var errExplicitShardUnsupported = &Error{Code: CodeUnsupported, Class: ClassFatal, Message: "the server does not support explicit shards"}

func errNoShard(s Stream) error {
	return &Error{Code: CodeInvalidRequest, Class: ClassFatal, Message: "the stream " + s.String() + " has no such shard"}
}
