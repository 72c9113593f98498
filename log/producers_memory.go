package log

import (
	"cmp"
	"strconv"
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
	// memory is the account of the log's stream. It is charged for anonymous producers, and for replicated and recovered
	// ones, because a batch does not name its user.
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

// ReleaseProducers removes the state of the producers that are charged to r.Owner, as if they had expired. It reports
// them by their IDs. It returns an error if the log is not writable.
func (l *Log) ReleaseProducers(r *budget.Release) error {
	if removed, err := l.removeProducers(r); err != nil || !removed {
		return err
	}
	l.preemptCompaction() // a roll must not overlap a truncation or reset
	defer l.maintenanceMu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.checkWritableLocked(); err != nil || l.active == nil || l.active.size.Load() == segmentHeaderBytes {
		return err
	}
	// Recovery would find the producers in the active segment. A roll stores a snapshot without them.
	return l.rollLocked()
}

func (l *Log) removeProducers(r *budget.Release) (removed bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.checkWritableLocked(); err != nil || l.active == nil {
		return false, err
	}
	before := l.producers.len()
	l.producers.release(r, l.shared.nowMs())
	return l.producers.len() < before, nil
}

func (t *producerTable) release(r *budget.Release, now int64) {
	if r.Tenant != t.owner.Tenant {
		return
	}
	ownsStream, user := r.Selects(t.owner.Tenant, t.owner.User), t.all.For(r.Owner)
	for p := range t.lru.All() {
		if owned := p.memory == nil && ownsStream || p.memory != nil && p.memory == user; !owned {
			continue
		}
		name, inUse := strconv.FormatInt(p.id, 10), ""
		isRecent := now-max(p.lastWrite, t.loadedAt) <= lowMemoryProducerExpiry.Milliseconds()
		switch {
		case p.inTransaction():
			r.Report(name, "has an open transaction; see felixctl txn abort")
			continue
		case isRecent && p.coordinatorEpoch >= 0:
			// Without its state, a delayed batch could open a transaction that never ends (KIP-890).
			r.Report(name, "ended a transaction in the last 10 minutes")
			continue
		case isRecent || p.retried:
			inUse = "may still retry a batch; see --force-producers"
		}
		if r.Approve(name, inUse) {
			t.remove(p)
		}
	}
}
