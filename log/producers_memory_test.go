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
	table.setMemory(memory, budget.Owner{})
	for id := range int64(capacity) {
		table.append(producerHeader(id, 0, 0, 1), 0, 0)
	}
	table.expireIdle(lowMemoryProducerExpiry.Milliseconds(), DefaultProducerExpiry)
	if err := table.admit(&AppendInput{Header: *producerHeader(capacity, 0, 0, 1)}); !errors.Is(err, ErrProducerMemoryFull) {
		t.Errorf("new producer: %v", err)
	}
	if dup, err := table.check(&AppendInput{Header: *producerHeader(0, 0, 0, 1)}); dup == nil || err != nil {
		t.Errorf("retry of a known producer: %v, %v", dup, err)
	}
	table.expireIdle(lowMemoryProducerExpiry.Milliseconds()+1, DefaultProducerExpiry)
	if err := table.admit(&AppendInput{Header: *producerHeader(capacity, 0, 0, 1)}); err != nil || table.len() != 1 {
		t.Errorf("after expiry: %v, %d producers, want only the one that retried", err, table.len())
	}
	table.expireIdle(2*DefaultProducerExpiry.Milliseconds(), DefaultProducerExpiry)
	if memory.Used() != 0 {
		t.Errorf("%d bytes charged after all producers expired", memory.Used())
	}
}

func TestLowMemoryKeepsProducersThatMayRetry(t *testing.T) {
	idle := lowMemoryProducerExpiry.Milliseconds() + 1
	table := newProducerTable(DefaultMaxProducers, DefaultProducerBatches)
	table.setMemory(budget.New(producerMemoryBytes), budget.Owner{})
	table.append(producerHeader(1, 0, 0, 1), 0, 0)
	table.loadedAt = idle // the node was down since the append
	for _, now := range []int64{idle, 2 * idle, 3 * idle} {
		table.expireIdle(now, DefaultProducerExpiry)
		if dup, err := table.check(&AppendInput{Header: *producerHeader(1, 0, 0, 1)}); dup == nil {
			t.Fatalf("the retry at %d ms is not recognized: %v", now, err)
		}
	}
	table.expireIdle(4*idle, DefaultProducerExpiry)
	if n := table.expireIdle(5*idle, DefaultProducerExpiry); n != 1 {
		t.Errorf("%d producers expired after the retries stopped, want 1", n)
	}
}

func TestOnlyTheUserWithManyProducersIsRejected(t *testing.T) {
	memory := budget.New(400 * producerMemoryBytes)
	table := newProducerTable(DefaultMaxProducers, DefaultProducerBatches)
	table.setMemory(memory, budget.Owner{Tenant: "t", User: "creator"})
	add := func(user string) error {
		in := &AppendInput{Header: *producerHeader(int64(table.len()), 0, 0, 1), User: user}
		err := table.admit(in)
		if err == nil {
			table.append(&in.Header, 0, 0)
			table.chargeUser(in)
		}
		return err
	}
	if err := add("light"); err != nil {
		t.Fatal(err)
	}
	for add("heavy") == nil && table.len() < 400 {
		continue
	}
	if err := add("light"); err != nil || table.len() > 308 {
		t.Errorf("%d producers, and another user gets %v", table.len(), err)
	}
	table.expireIdle(lowMemoryProducerExpiry.Milliseconds()+1, DefaultProducerExpiry)
	if table.len() != 2 {
		t.Errorf("%d producers after early expiry, want the two of the light user", table.len())
	}
	if table.setMemory(nil, budget.Owner{}); memory.Used() != 0 {
		t.Errorf("%d bytes charged after closing", memory.Used())
	}
}
