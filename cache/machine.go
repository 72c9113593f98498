package cache

import (
	"bytes"
	"math/rand/v2"
	"time"

	"github.com/tidwall/btree"

	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

const (
	expiryInterval     = time.Second
	maxExpiriesPerPass = 1024

	// Estimated memory of an index entry, excluding its key and value, and of its place in the expiry queue.
	itemOverhead  = 104
	timerOverhead = 80
)

// item is the index entry for the latest record of a key.
type item struct {
	key     string // including the key space
	value   []byte // immutable; nil if it must be read from the log
	size    int    // length of the value
	offset  ids.Offset
	expires int64 // Unix ms, or 0 for never
	timer   *deadline.Entry[item]
}

func (it *item) liveAt(now time.Time) bool {
	return it != nil && (it.expires == 0 || now.UnixMilli() < it.expires)
}

func (it *item) indexBytes() int64 {
	switch {
	case it == nil:
		return 0
	case it.expires == 0:
		return int64(len(it.key)) + itemOverhead
	}
	return int64(len(it.key)) + itemOverhead + timerOverhead
}

// machine is the state of one cache shard during one term. It implements projection.Machine.
type machine struct {
	table       *Table
	term        *replica.Term
	versionBase uint64 // an entry's version is versionBase plus its offset
	items       *btree.BTreeG[*item]
	expiries    deadline.Queue[item]
	nextPass    time.Time // earliest time of the next expiry pass

	// Open watches by key, including the key space. Prefix watches are under the empty key.
	watches map[string]map[*Watch]struct{}
}

func (t *Table) newMachine(term *replica.Term) *machine {
	m := &machine{
		table: t, term: term, watches: map[string]map[*Watch]struct{}{},
		items: btree.NewBTreeGOptions(func(a, b *item) bool { return a.key < b.key }, btree.Options{NoLocks: true}),
	}
	if !t.durable {
		m.versionBase = uint64(t.store.opts.Now().UnixMicro()) // the offsets restart at zero
	}
	return m
}

func (m *machine) find(key string) *item {
	it, _ := m.items.Get(&item{key: key})
	return it
}

// Apply implements projection.Machine.
func (m *machine) Apply(_ *projection.Tx, r *projection.Record) error {
	it, err := decodeRecord(r)
	if err != nil {
		return err
	}
	if old := m.find(it.key); old != nil {
		m.remove(old)
	}
	if it.value != nil {
		m.insert(&it)
	}
	for _, key := range [...]string{it.key, ""} {
		for w := range m.watches[key] {
			if w.matches(it.key) {
				w.notify(it.offset)
			}
		}
	}
	return nil
}

// insert adds an item whose key is not in the index, and copies or drops its value. Counters always stay in memory.
func (m *machine) insert(it *item) {
	t, size := m.table, int64(it.size)
	if !t.durable || size <= counterBytes || size <= maxInlineBytes && size <= t.values.Available() {
		it.value = bytes.Clone(it.value)
	} else {
		it.value = nil
	}
	if it.expires != 0 {
		it.timer = new(deadline.Entry[item])
		m.expiries.Set(it, it.timer, time.UnixMilli(it.expires))
	}
	m.items.Set(it)
	t.largestValue.Store(max(t.largestValue.Load(), size))
	t.charge(it, 1)
}

func (m *machine) remove(it *item) {
	m.items.Delete(it)
	if it.timer != nil {
		m.expiries.Remove(it.timer)
	}
	m.table.charge(it, -1)
}

// evict removes random entries until it has freed n bytes or the shard is empty.
func (m *machine) evict(n int64) {
	for n > 0 && m.items.Len() > 0 {
		it, _ := m.items.GetAt(rand.IntN(m.items.Len()))
		n -= it.indexBytes() + int64(it.size)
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
		m.expiries.Set(it, it.timer, m.nextPass)
		if _, pending := tx.Pending([]byte(it.key)); pending {
			continue
		}
		m.table.store.metrics.expirations.Inc()
		if m.table.durable {
			tx.Split()
			tx.Put([]byte(it.key), nil)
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
	for _, set := range m.watches {
		for w := range set {
			w.fail(cause, tx.Applied())
		}
	}
}
