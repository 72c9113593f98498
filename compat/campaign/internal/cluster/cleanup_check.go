package cluster

import (
	"sync"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

const cleanupKeys = 20

// cleanupKey returns the key of a record. One key in cleanupKeys is unique, and the others recur.
func cleanupKey(sequence int64) int64 {
	if sequence%cleanupKeys == 0 {
		return sequence
	}
	return sequence % cleanupKeys
}

// cleanupChecker verifies the scans of a stream whose shards each have one producer with one record in flight. It is
// safe for concurrent use.
type cleanupChecker struct {
	campaign.Violations
	compacted bool // otherwise records expire

	mu     sync.Mutex
	shards [streamShards]struct {
		timestamps []time.Time // by sequence
		acked      int64
		missing    int // in the last scan
	}
}

type scannedRecord struct{ offset, sequence int64 }

// send returns the sequence of a new record.
func (c *cleanupChecker) send(shard int32, timestamp time.Time) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.shards[shard]
	s.timestamps = append(s.timestamps, timestamp)
	return int64(len(s.timestamps) - 1)
}

func (c *cleanupChecker) ack(shard int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shards[shard].acked++
}

// lastAcked returns the last acknowledged sequence by shard, or -1.
func (c *cleanupChecker) lastAcked() map[int32]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := map[int32]int64{}
	for shard := range int32(streamShards) {
		last[shard] = c.shards[shard].acked - 1
	}
	return last
}

// verify checks a scan from the start of a shard. Records from before horizon may have expired.
func (c *cleanupChecker) verify(shard int32, records []scannedRecord, horizon time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.shards[shard]
	sent := int64(len(s.timestamps))
	deletable := func(sequence int64) bool {
		if c.compacted {
			return cleanupKey(sequence) == cleanupKey(sequence+cleanupKeys) && sequence+cleanupKeys < sent
		}
		return s.timestamps[sequence].Before(horizon)
	}
	s.missing = 0
	var next int64
	for _, r := range records {
		// Offsets are consecutive, and the producer is idempotent.
		if r.offset != r.sequence || r.sequence < next || r.sequence >= sent {
			c.Failf("shard %d: sequence %d is at offset %d, after sequence %d", shard, r.sequence, r.offset, next-1)
			return
		}
		for ; next < r.sequence; next++ {
			if s.missing++; !deletable(next) {
				c.Failf("shard %d: sequence %d from %s was deleted too early", shard, next,
					s.timestamps[next].UTC().Format(timeFormat))
				return
			}
		}
		next++
	}
}

func (c *cleanupChecker) totals() (sent, deleted int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.shards {
		sent, deleted = sent+len(s.timestamps), deleted+s.missing
	}
	return sent, deleted
}
