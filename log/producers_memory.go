package log

import (
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
)

const (
	// producerMemoryBytes is the estimated average size of one producer's state in one shard.
	producerMemoryBytes = 512
	// guaranteedProducers is the number of producers that a shard accepts even if other shards have used all memory.
	guaranteedProducers = 8
	// lowMemoryProducerExpiry applies while memory is low. It exceeds the default delivery timeouts of the Java client
	// and librdkafka.
	lowMemoryProducerExpiry = 10 * time.Minute
)

// ErrProducerMemoryFull rejects the first batch of a producer when there is no memory for its state.
var ErrProducerMemoryFull = errcode.New(errcode.Overloaded,
	"log: too many idempotent producers: retry later or raise memory_budget_bytes")

// admit checks that there is memory for another producer. Evicting an active one instead could duplicate its records.
func (t *producerTable) admit() error {
	if t.len() < guaranteedProducers || t.memory.Admit(producerMemoryBytes) {
		return nil
	}
	return ErrProducerMemoryFull
}

// setMemory moves the table's charge to memory. Both t and memory may be nil.
func (t *producerTable) setMemory(memory *budget.Budget) {
	if t == nil {
		return
	}
	bytes := int64(t.len()) * producerMemoryBytes
	t.memory.Release(bytes)
	memory.Charge(bytes)
	t.memory = memory
}

// expireIdle removes idle producers and returns their number. now is in Unix milliseconds.
//
// While memory is low, producers expire early unless they may still be waiting for an acknowledgement. A retry
// therefore counts as activity, and the time before the log was opened does not count as idle time.
func (t *producerTable) expireIdle(now int64, expiry time.Duration) int {
	n := t.expire(now - expiry.Milliseconds())
	before := now - lowMemoryProducerExpiry.Milliseconds()
	if t.memory == nil || t.memory.Available() >= t.memory.Limit()/8 || t.loadedAt >= before {
		return n
	}
	for t.lru.Len() > 0 && t.lru.Front().lastWrite < before {
		if p := t.lru.Front(); p.retried || p.inTransaction() {
			p.lastWrite, p.retried = now, false
			t.lru.MoveToBack(&p.node)
		} else {
			t.remove(p)
			n++
		}
	}
	return n
}
