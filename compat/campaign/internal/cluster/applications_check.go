package cluster

import (
	"fmt"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/agent"
)

// recordID identifies a record by its value. No application sends a value twice.
type recordID struct {
	producer  string
	partition int32
	sequence  int64
}

type recordPosition struct {
	partition int32
	offset    int64
}

// deliveryChecker verifies that every acknowledged record of a topic is stored once and reaches every reader. Unlike
// streamChecker, it allows what clients with default settings may do: read a record again, or read jobs out of order.
// It is safe for concurrent use.
type deliveryChecker struct {
	campaign.Violations

	mu        sync.Mutex
	offsets   map[recordID]int64
	records   map[recordPosition]recordID
	acked     []recordID
	delivered map[string]map[recordID]time.Time // the first time, by reader
	repeated  map[string]int                    // by reader, since the last call to takeRepeats
}

func newDeliveryChecker() *deliveryChecker {
	return &deliveryChecker{
		offsets: map[recordID]int64{}, records: map[recordPosition]recordID{}, delivered: map[string]map[recordID]time.Time{},
		repeated: map[string]int{},
	}
}

// addReader requires reader to receive every acknowledged record.
func (c *deliveryChecker) addReader(reader string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.delivered[reader] == nil {
		c.delivered[reader] = map[recordID]time.Time{}
	}
}

func (c *deliveryChecker) ack(producer string, a agent.Ack) {
	c.mu.Lock()
	defer c.mu.Unlock()
	id := recordID{producer, a.Partition, a.Sequence}
	c.acked = append(c.acked, id)
	if a.Offset >= 0 {
		c.locateLocked(id, a.Offset)
	}
}

// forgetAcks stops requiring the delivery of the records that have been acknowledged so far.
func (c *deliveryChecker) forgetAcks() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acked = nil
}

// deliver records a delivery. If it is a repeat, it returns the time since the first one.
func (c *deliveryChecker) deliver(reader string, partition int32, offset int64, value []byte) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	producer, intended, sequence, ok := agent.ParseLoadValue(value)
	if !ok || intended != partition {
		c.Failf("partition %d: %s got %.40q at offset %d", partition, reader, value, offset)
		return 0
	}
	id := recordID{producer, partition, sequence}
	c.locateLocked(id, offset)
	if first, ok := c.delivered[reader][id]; ok {
		c.repeated[reader]++
		return time.Since(first)
	}
	c.delivered[reader][id] = time.Now()
	return 0
}

func (c *deliveryChecker) locateLocked(id recordID, offset int64) {
	if known, ok := c.offsets[id]; ok && known != offset {
		c.Failf("%+v was written twice, at offsets %d and %d", id, known, offset)
	}
	at := recordPosition{id.partition, offset}
	if known, ok := c.records[at]; ok && known != id {
		c.Failf("%+v at offset %d was replaced by %+v", known, offset, id)
	}
	c.offsets[id], c.records[at] = offset, id
}

// checkComplete returns an error unless every reader has received every acknowledged record, apart from those in the
// partitions that exempt names.
func (c *deliveryChecker) checkComplete(exempt func(reader string, partition int32) bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for reader, delivered := range c.delivered {
		var missing []recordID
		for _, id := range c.acked {
			if delivered[id].IsZero() && !exempt(reader, id.partition) {
				missing = append(missing, id)
			}
		}
		if len(missing) > 0 {
			return fmt.Errorf("%s lacks %d records, including %+v at offset %d",
				reader, len(missing), missing[0], c.offsets[missing[0]])
		}
	}
	return nil
}

func (c *deliveryChecker) ackCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.acked)
}

// takeRepeats returns how many records each reader has received again since the previous call.
func (c *deliveryChecker) takeRepeats() (repeated map[string]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	repeated, c.repeated = c.repeated, map[string]int{}
	return repeated
}
