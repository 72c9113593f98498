package log

import (
	"cmp"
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
	"log: the user's share of producers memory is full: reuse producers, retry later or raise memory_budget_bytes")

// producerMemory holds the budgets of a producerTable. They are nil during recovery and after close.
type producerMemory struct {
	// memory is the account of the stream's creator. It is charged for anonymous producers, and for replicated and
	// recovered ones, because a batch does not name its user.
	memory *budget.Budget
	all    *budget.Budget // of all tenants
	owner  budget.Owner   // of memory
}

func (t *producerTable) accountOf(p *producer) *budget.Budget { return cmp.Or(p.memory, t.memory) }

func (t *producerTable) accountOfUser(user string) *budget.Budget {
	if user == "" {
		return t.memory
	}
	return t.all.For(budget.Owner{Tenant: t.owner.Tenant, User: user})
}

// admit checks that there is memory for the producer of a client's batch. Evicting an active producer instead could
// duplicate its records.
func (t *producerTable) admit(in *AppendInput) error {
	known := t.byID[in.Header.ProducerID] != nil
	if known || t.len() < guaranteedProducers || t.accountOfUser(in.User).Admit(producerMemoryBytes) {
		return nil
	}
	return ErrProducerMemoryFull
}

// chargeUser moves the charge for the producer of an appended batch to the user that sent it.
func (t *producerTable) chargeUser(in *AppendInput) {
	if in.User == "" {
		return
	}
	if p := t.byID[in.Header.ProducerID]; p != nil && p.memory == nil {
		p.memory = t.accountOfUser(in.User)
		t.memory.Move(p.memory, producerMemoryBytes)
	}
}

// setMemory moves the charge for all producers to the account of owner in all. Both t and all may be nil.
func (t *producerTable) setMemory(all *budget.Budget, owner budget.Owner) {
	if t == nil {
		return
	}
	memory := all.For(owner)
	for p := range t.lru.All() {
		t.accountOf(p).Move(memory, producerMemoryBytes)
		p.memory = nil
	}
	t.producerMemory = producerMemory{memory: memory, all: all, owner: owner}
}

// expireIdle removes idle producers and returns their number. now is in Unix milliseconds.
//
// While their account is almost full, producers expire early unless they may still be waiting for an acknowledgement.
// A retry therefore counts as activity, and the time before the log was opened does not count as idle time.
func (t *producerTable) expireIdle(now int64, expiry time.Duration) int {
	n := t.expire(now - expiry.Milliseconds())
	before := now - lowMemoryProducerExpiry.Milliseconds()
	if t.memory == nil || t.loadedAt >= before {
		return n
	}
	// Decide once for each account, because removing its producers changes the result.
	low := map[*budget.Budget]bool{}
	for p, next := t.lru.Front(), (*producer)(nil); p != nil && p.lastWrite < before; p = next {
		next = p.node.Next()
		account := t.accountOf(p)
		if _, decided := low[account]; !decided {
			low[account] = account.Low()
		}
		switch {
		case !low[account]:
		case p.retried || p.inTransaction():
			p.lastWrite, p.retried = now, false
			t.lru.MoveToBack(&p.node)
		default:
			t.remove(p)
			n++
		}
	}
	return n
}
