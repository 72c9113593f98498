package log

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/budget"
)

func TestFullProducerMemoryRejectsNewProducersUntilOthersAreIdle(t *testing.T) {
	const capacity = 2 * guaranteedProducers
	memory := budget.New(capacity * producerMemoryBytes)
	table := newProducerTable(DefaultMaxProducers, DefaultProducerBatches)
	table.setMemory(memory)
	for id := range int64(capacity) {
		table.append(producerHeader(id, 0, 0, 1), 0, 0)
	}
	table.expireIdle(lowMemoryProducerExpiry.Milliseconds(), defaultProducerExpiry)
	if _, err := table.check(producerHeader(capacity, 0, 0, 1), false); !errors.Is(err, ErrProducerMemoryFull) {
		t.Errorf("new producer: %v", err)
	}
	if dup, err := table.check(producerHeader(0, 0, 0, 1), false); dup == nil || err != nil {
		t.Errorf("retry of a known producer: %v, %v", dup, err)
	}
	table.expireIdle(lowMemoryProducerExpiry.Milliseconds()+1, defaultProducerExpiry)
	if _, err := table.check(producerHeader(capacity, 0, 0, 1), false); err != nil || memory.Used() != 0 {
		t.Errorf("after expiry: %v, %d bytes charged", err, memory.Used())
	}
}
