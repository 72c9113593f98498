package replica

import (
	"hash/crc32"
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// Lane is one of the independent message streams from one node to another. Each has its own connections and
// goroutines, so that a shard that waits for a disk cannot delay the shards that need none (head-of-line
// blocking).
type Lane uint8

const (
	// Live carries the control messages, and the records of in-sync followers that are in the tail cache.
	Live Lane = iota
	// CatchUp carries the changes for which the sender may have to read from disk, or the receiver may be slow.
	CatchUp
	// Lanes is the number of lanes.
	Lanes
)

// MaxConnections is the largest number of connections of the Live lane to one peer. The CatchUp lane has one.
const MaxConnections = 16

// shardHash selects the connection of a shard's Live messages.
type shardHash uint32

// hashShard uses Fibonacci hashing (Knuth, TAOCP section 6.4). In a cluster of n nodes, each leads about every n-th
// partition of a topic. A remainder could put all of those on one connection.
func hashShard(id ids.ShardID) shardHash {
	const goldenRatio = 0x9E3779B9
	return shardHash(crc32.ChecksumIEEE(id.Topic[:]) + uint32(id.Partition)*goldenRatio)
}

func (h shardHash) connection(connections int32) int {
	return int(uint64(h) * uint64(connections) >> 32)
}

// nextLane returns the lane for the next message of a leader that has completed its fence. draining is true if the link
// needs the other lane, but must first wait for its acknowledgements on this one.
//
// The wait is not needed for safety. But a message that overtook earlier ones would make them all count as lost.
func (l *link) nextLane() (_ Lane, draining bool) {
	if !l.heard {
		return Live, false // there are only probes to send, and all earlier messages count as lost
	}
	needed := Live
	if l.catchingUp() || slices.ContainsFunc(l.shard.logs[:], l.mayWaitForDisk) {
		needed = CatchUp
	}
	if needed != l.lane && l.acked < l.sent {
		return l.lane, true
	}
	return needed, false
}

// catchingUp reports whether the follower trails this leader by much more than a round trip.
func (l *link) catchingUp() bool {
	return l.shard.phase > fencing && l.heard && (l.lag.lagging || l.lag.behind >= retryTicks)
}

// mayWaitForDisk reports whether the next change for the follower's copy of r needs more I/O than an append to an open
// log.
func (l *link) mayWaitForDisk(r *Replica) bool {
	switch p := &l.logs[r.kind]; {
	case !p.matches:
		return true // for a reset, the leader reads the producer state
	case p.next.End >= r.position.End:
		return false
	case p.next.End == 0:
		return true // the follower must open the log and create its files
	default:
		return !r.log.Cached(p.next.End)
	}
}
