package cache

import (
	"math/rand/v2"
	"time"

	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

const (
	expiryInterval     = time.Second
	maxExpiriesPerPass = 1024
)

// machine is the state of one cache shard during one term. It implements projection.Machine.
type machine struct {
	table       *Table
	term        *replica.Term
	versionBase uint64 // an entry's version is versionBase plus its offset
	items       *index
	expiries    deadline.Queue[item]
	nextPass    time.Time // earliest time of the next expiry pass

	// Open watches by key, including the key space. Prefix watches are under the empty key.
	watches   map[string]map[*Watch]struct{}
	encodings *encodings // nil without watches
}

func (t *Table) newMachine(term *replica.Term) *machine {
	m := &machine{
		table: t, term: term, watches: map[string]map[*Watch]struct{}{},
		items: newIndex(),
	}
	if !t.durable {
		m.versionBase = uint64(t.store.opts.Now().UnixMicro()) // the offsets restart at zero
	}
	return m
}

// Apply implements projection.Machine.
func (m *machine) Apply(_ *projection.Tx, r *projection.Record) error {
	rec, err := decodeRecord(r)
	if err != nil {
		return err
	}
	t, size := m.table, int64(len(rec.value))
	// Counters always stay in memory.
	inline := !t.durable || size <= counterBytes || size <= maxInlineBytes && size <= t.values.Available()
	added, removed := m.items.apply(rec, inline)
	m.account(added, removed)
	if size > t.largestValue.Load() {
		t.largestValue.Store(size)
	}
	for _, key := range [...][]byte{rec.key, nil} {
		for w := range m.watches[string(key)] {
			if w.matches(rec.key) {
				w.notify(rec.offset)
			}
		}
	}
	return nil
}

// account updates the expiry queue and the budgets after a change to the index. Either item may be nil.
func (m *machine) account(added, removed *item) {
	if removed != nil {
		if m.table.charge(removed, -1); removed.expiry != nil {
			m.expiries.Remove(&removed.expiry.timer)
		}
	}
	if added != nil {
		if m.table.charge(added, 1); added.expiry != nil {
			m.expiries.Set(added, &added.expiry.timer, time.UnixMilli(added.expiry.at))
		}
	}
}

// checkQuota returns an error if storing value would grow a cache that has reached its quota.
func (m *machine) checkQuota(key, value []byte) error {
	quotas, id := m.table.store.opts.Quotas, m.table.id.Topic
	if quotas == nil || !quotas.CacheFull(id) {
		return nil
	}
	if old := m.items.find(key); old != nil && len(value) <= int(old.size) {
		return nil
	}
	return quotas.CheckCache(id)
}

func (m *machine) remove(it *item) {
	m.items.Delete(it)
	m.account(nil, it)
}

// evict removes random entries until it has freed n bytes or the shard is empty.
func (m *machine) evict(n int64) {
	for n > 0 && m.items.Len() > 0 {
		it, _ := m.items.GetAt(rand.IntN(m.items.Len()))
		n -= it.totalBytes()
		m.remove(it)
		m.table.store.metrics.evictions.Inc()
	}
}

// Start implements projection.Machine.
func (*machine) Start(*projection.Tx) error { return nil }

// Deadline implements projection.Machine.
func (m *machine) Deadline() time.Time {
	next := m.expiries.Next()
	if !next.IsZero() && next.Before(m.nextPass) {
		return m.nextPass
	}
	return next
}

// Tick deletes expired entries.
func (m *machine) Tick(tx *projection.Tx) {
	m.nextPass = tx.Now().Add(expiryInterval)
	for range maxExpiriesPerPass {
		it := m.expiries.PopExpired(tx.Now())
		if it == nil {
			return
		}
		// The entry stays queued until a write to its key is applied, in case that write is rejected.
		m.expiries.Set(it, &it.expiry.timer, m.nextPass)
		if _, pending := tx.Pending(it.key()); pending {
			continue
		}
		m.table.store.metrics.expirations.Inc()
		if m.table.durable {
			tx.Split()
			tx.Put(it.key(), nil)
		} else {
			m.remove(it)
		}
	}
}

// Stop implements projection.Machine.
func (m *machine) Stop(tx *projection.Tx, cause error) {
	m.items.Scan(func(it *item) bool {
		m.table.charge(it, -1)
		return true
	})
	m.encodings.close()
	for _, set := range m.watches {
		for w := range set {
			w.fail(cause, tx.Applied())
		}
	}
}
