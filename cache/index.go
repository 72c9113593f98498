package cache

import (
	"unsafe"

	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
)

const (
	// Estimated memory of an index entry, excluding its key and value, and of its place in the expiry queue.
	itemOverhead  = 80
	timerOverhead = 88

	// maxInlineBytes is the size of the largest value kept in memory. Larger values are read from the log.
	maxInlineBytes = 4 << 10
)

// item is the index entry for the latest record of a key. Only usedAt changes. It fills the allocator's 48-byte size
// class.
type item struct {
	data          string // the key, followed by the value if that is in memory
	usedAt        uint64 // see machine.touch
	offset        ids.Offset
	expiry        *expiry // nil for never
	keySize, size int32   // lengths of the key and the value
}

type expiry struct {
	at    int64 // Unix ms
	timer deadline.Entry[item]
}

// newItem copies r's key and, if inline is set, its value.
func newItem(r record, inline bool) *item {
	it := &item{offset: r.offset, keySize: int32(len(r.key)), size: int32(len(r.value))}
	if !inline {
		r.value = nil
	}
	it.data = string(r.key) + string(r.value)
	if r.expires != 0 {
		it.expiry = &expiry{at: r.expires}
	}
	return it
}

// bytes returns it.data without copying it. The result must not be modified.
func (it *item) bytes() []byte { return unsafe.Slice(unsafe.StringData(it.data), len(it.data)) }

func (it *item) key() []byte { return it.bytes()[:it.keySize:it.keySize] }

// value returns nil if the value must be read from the log.
func (it *item) value() []byte {
	if value := it.bytes()[it.keySize:]; len(value) == int(it.size) {
		return value
	}
	return nil
}

func (it *item) liveAt(nowMs int64) bool {
	return it != nil && (it.expiry == nil || nowMs < it.expiry.at)
}

// expiresMs returns 0 if it never expires.
func (it *item) expiresMs() int64 {
	if it.expiry == nil {
		return 0
	}
	return it.expiry.at
}

// indexBytes returns the memory of it, which may be nil, without its value.
func (it *item) indexBytes() int64 {
	if it == nil {
		return 0
	}
	return indexBytes(it.key(), it.expiry != nil)
}

// totalBytes is like indexBytes, and includes a value that is in memory.
func (it *item) totalBytes() int64 {
	if it == nil {
		return 0
	}
	return it.indexBytes() + int64(len(it.value()))
}

func indexBytes(key []byte, expires bool) int64 {
	if expires {
		return int64(len(key)) + itemOverhead + timerOverhead
	}
	return int64(len(key)) + itemOverhead
}

// index holds the items of a cache shard or of an entity state view, ordered by key. Even lookups must not overlap.
type index struct {
	sorted.Tree[*item]
	hint     sorted.Hint
	probe    item   // reused, because a search key escapes to the heap
	probeKey []byte // the memory of probe.data
}

func newIndex() *index {
	less := func(a, b *item) bool { return a.data[:a.keySize] < b.data[:b.keySize] }
	return &index{Tree: sorted.NewTree(less)}
}

// pivot returns a search key that is valid until the next call.
func (x *index) pivot(key []byte) *item {
	x.probeKey = append(x.probeKey[:0], key...)
	x.probe.data, x.probe.keySize = unsafe.String(unsafe.SliceData(x.probeKey), len(key)), int32(len(key))
	return &x.probe
}

func (x *index) find(key []byte) *item {
	it, _ := x.Get(x.pivot(key))
	return it
}

// apply stores r, or deletes its key if it is a tombstone. Either result may be nil.
func (x *index) apply(r record, inline bool) (added, removed *item) {
	if r.value == nil {
		removed, _ = x.Delete(x.pivot(r.key))
		return nil, removed
	}
	added = newItem(r, inline)
	removed, _ = x.SetHint(added, &x.hint)
	return added, removed
}
