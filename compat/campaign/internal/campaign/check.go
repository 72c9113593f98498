package campaign

import (
	"fmt"
	"sync"

	"github.com/felixlog/felix/compat/clients/agent"
)

// sequenceKey identifies one producer's records in one partition. Their sequence numbers count up from 0.
type sequenceKey struct {
	producer  string
	partition int32
}

// sequenceState tracks the acknowledged and stored records of one producer in one partition.
type sequenceState struct {
	acked int64               // one past the highest acknowledged sequence
	next  int64               // next sequence expected in the log
	ackAt map[int64]int64     // sequence to offset, for records acknowledged but not yet read
	logAt map[int64]int64     // sequence to offset, for records read but not yet acknowledged
	early map[int64]agent.Ack // by sequence: acknowledgements that arrived before an earlier one
}

// Checker verifies that every acknowledged record is in the log exactly once, in order, at the acknowledged offset.
// The log may also hold unacknowledged records. Checker does no I/O and is safe for concurrent use.
type Checker struct {
	Violations
	// Replicated permits a new leader to acknowledge a batch while the producer still awaits the old leader's response
	// to an earlier one.
	Replicated bool

	mu         sync.Mutex
	sequences  map[sequenceKey]*sequenceState
	checkpoint map[int32]int64 // next offset to read, by partition
	acks       int64           // acknowledgements since TakeCounts
	records    int64           // records read since TakeCounts
}

// NewChecker returns a Checker for an empty topic.
func NewChecker() *Checker {
	return &Checker{sequences: map[sequenceKey]*sequenceState{}, checkpoint: map[int32]int64{}}
}

// sequenceLocked returns the state of one producer in one partition, creating it if necessary.
func (c *Checker) sequenceLocked(key sequenceKey) *sequenceState {
	s := c.sequences[key]
	if s == nil {
		s = &sequenceState{ackAt: map[int64]int64{}, logAt: map[int64]int64{}, early: map[int64]agent.Ack{}}
		c.sequences[key] = s
	}
	return s
}

// Ack records an acknowledgement. An idempotent producer must receive one per record, in order.
func (c *Checker) Ack(producer string, a agent.Ack) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks++
	s := c.sequenceLocked(sequenceKey{producer, a.Partition})
	if _, repeated := s.early[a.Sequence]; c.Replicated && a.Sequence > s.acked && !repeated {
		s.early[a.Sequence] = a
		return
	}
	for ok := true; ok; a, ok = s.early[s.acked] {
		delete(s.early, a.Sequence)
		c.ackLocked(producer, s, a)
	}
}

func (c *Checker) ackLocked(producer string, s *sequenceState, a agent.Ack) {
	if a.Sequence != s.acked {
		c.Failf("%s partition %d: sequence %d was acknowledged, the one before was %d", producer, a.Partition,
			a.Sequence, s.acked-1)
	}
	s.acked = max(s.acked, a.Sequence+1)
	if a.Offset < 0 {
		return // the response to a duplicate may omit the offset
	}
	if at, seen := s.logAt[a.Sequence]; seen {
		delete(s.logAt, a.Sequence)
		c.checkOffsetLocked(producer, a.Partition, a.Sequence, a.Offset, at)
		return
	}
	if a.Sequence >= s.next {
		s.ackAt[a.Sequence] = a.Offset
	}
}

// checkOffsetLocked records a violation if a record's acknowledged offset differs from its offset in the log.
func (c *Checker) checkOffsetLocked(producer string, partition int32, sequence, acked, inLog int64) {
	if acked != inLog {
		c.Failf("%s partition %d: sequence %d was acknowledged at offset %d but stored at %d", producer, partition,
			sequence, acked, inLog)
	}
}

// Record checks the next record read from a partition. A producer's sequences must have no gaps or duplicates.
func (c *Checker) Record(partition int32, offset int64, value []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.records++
	if want := c.checkpoint[partition]; offset != want {
		c.Failf("partition %d: offset %d follows %d", partition, offset, want-1)
	}
	c.checkpoint[partition] = offset + 1
	producer, named, sequence, ok := agent.ParseLoadValue(value)
	if !ok || named != partition {
		c.Failf("partition %d offset %d: unexpected record %.60q", partition, offset, value)
		return
	}
	s := c.sequenceLocked(sequenceKey{producer, partition})
	switch {
	case sequence < s.next:
		c.Failf("%s partition %d: sequence %d again at offset %d, the log was at %d", producer, partition, sequence,
			offset, s.next-1)
	case sequence > s.next:
		c.Failf("%s partition %d: sequence %d at offset %d, and %d to %d are missing", producer, partition, sequence,
			offset, s.next, sequence-1)
	}
	s.next = max(s.next, sequence+1)
	if acked, ok := s.ackAt[sequence]; ok {
		delete(s.ackAt, sequence)
		c.checkOffsetLocked(producer, partition, sequence, acked, offset)
	} else if sequence >= s.acked {
		s.logAt[sequence] = offset
	}
}

// acked returns the number of records acknowledged so far for each producer and partition.
func (c *Checker) acked() map[sequenceKey]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[sequenceKey]int64{}
	for key, s := range c.sequences {
		out[key] = s.acked
	}
	return out
}

// Progress returns the number of acknowledged records for each producer and partition, keyed by a description.
func (c *Checker) Progress() map[string]int64 {
	out := map[string]int64{}
	for key, n := range c.acked() {
		out[fmt.Sprintf("%s partition %d", key.producer, key.partition)] = n
	}
	return out
}

// checkAckedPresent verifies that all records in an earlier result of acked have been read from the log.
func (c *Checker) checkAckedPresent(acked map[sequenceKey]int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, upTo := range acked {
		if s := c.sequences[key]; s.next < upTo {
			c.Failf("%s partition %d: sequences %d to %d were acknowledged and are not in the log", key.producer,
				key.partition, s.next, upTo-1)
		}
	}
}

// CheckComplete verifies that a stopped producer's records were all acknowledged and stored. sent holds the record
// count for each partition.
func (c *Checker) CheckComplete(producer string, sent []int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p, n := range sent {
		s := c.sequenceLocked(sequenceKey{producer, int32(p)})
		if s.acked != n || s.next != n {
			c.Failf("%s partition %d: %d sent, %d acknowledged, %d in the log", producer, p, n, s.acked, s.next)
		}
	}
}

// checkEndOffset verifies that a partition has not lost records that were already read.
func (c *Checker) checkEndOffset(partition int32, end int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at := c.checkpoint[partition]; end < at {
		c.Failf("partition %d: the log ends at %d, records up to %d were read before", partition, end, at-1)
	}
}

// TakeCounts returns the numbers of acknowledgements and records seen since the previous call.
func (c *Checker) TakeCounts() (acks, records int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	acks, records = c.acks, c.records
	c.acks, c.records = 0, 0
	return acks, records
}

// Reset prepares the checker for a new topic. It keeps the violations.
func (c *Checker) Reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.sequences)
	clear(c.checkpoint)
}
