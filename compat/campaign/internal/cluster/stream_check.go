package cluster

import (
	"fmt"
	"sync"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// streamChecker verifies that all readers of a stream see the same records, and passes each record to Checker once.
// A reader that starts after the faults therefore proves that no record that was read has disappeared.
type streamChecker struct {
	*campaign.Checker

	mu      sync.Mutex
	records [streamShards][]readRecord
	read    map[string]*[streamShards]int // number of records by reader and shard
}

type readRecord struct {
	offset int64
	value  string
}

func newStreamChecker(readers ...string) *streamChecker {
	c := &streamChecker{Checker: campaign.NewChecker(), read: map[string]*[streamShards]int{}}
	c.Replicated = true
	for _, reader := range readers {
		c.read[reader] = new([streamShards]int)
	}
	return c
}

// observe checks the next record that a reader received from a shard.
func (c *streamChecker) observe(reader string, shard int32, offset int64, value []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.observeLocked(reader, shard, c.read[reader][shard], readRecord{offset, string(value)})
	c.read[reader][shard]++
}

// observeAt is like observe for a reader that counts its records itself. It has received i before this one.
func (c *streamChecker) observeAt(reader string, shard int32, i int, offset int64, value []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.observeLocked(reader, shard, i, readRecord{offset, string(value)})
}

func (c *streamChecker) observeLocked(reader string, shard int32, i int, got readRecord) {
	if i == len(c.records[shard]) {
		c.records[shard] = append(c.records[shard], got)
		c.Record(shard, got.offset, []byte(got.value))
	} else if want := c.records[shard][i]; got != want {
		c.Failf("shard %d: %s got %.24q at offset %d, but an earlier reader got %.24q at offset %d",
			shard, reader, got.value, got.offset, want.value, want.offset)
	}
}

// caughtUp returns an error unless every reader has read as many records as the producers sent to each shard.
func (c *streamChecker) caughtUp(sent map[string][]int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for shard := range streamShards {
		var total int64
		for _, counts := range sent {
			if shard < len(counts) {
				total += counts[shard]
			}
		}
		for reader, read := range c.read {
			if int64(read[shard]) < total {
				return fmt.Errorf("shard %d: %s has read %d of %d records", shard, reader, read[shard], total)
			}
		}
	}
	return nil
}
