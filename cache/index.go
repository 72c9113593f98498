package cache

import (
	"encoding/binary"
	"unsafe"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
)

const (
	// Estimated memory of an index entry, excluding its key and value, and of its expiry time and timer. BenchmarkIndex
	// compares them with the heap.
	itemOverhead  = 64
	timerOverhead = 32

	// maxInlineBytes is the size of the largest value kept in memory. Larger values are read from the log.
	maxInlineBytes = 4 << 10
)

// item is the index entry for the latest record of a key. Only usedAt and timer change. It fills the allocator's
// 32-byte size class, so the fields that only some entries need are in data.
type item struct {
	// data has these parts:
	//
	//   - a uvarint with the key's length, shifted left by flagBits, and the flags
	//   - the key
	//   - with expiresFlag, the expiry time in Unix ms, in 8 bytes
	//   - the value or, with inLogFlag, its length in 4 bytes
	data   string
	offset ids.Offset
	usedAt uint32 // see machine.touch
	timer  uint32 // the position in machine.expiries, if the item expires
}

// The flags of item.data, which are in its first byte.
const (
	expiresFlag = 1 << iota
	inLogFlag
	flagBits = iota
)

// newItem copies r's key and, if inline is set, its value.
func newItem(r record, inline bool) *item {
	head := appendKey(make([]byte, 0, 128), r.key)
	if r.expires != 0 {
		head[0] |= expiresFlag
		head = binary.LittleEndian.AppendUint64(head, uint64(r.expires))
	}
	if !inline {
		head[0] |= inLogFlag
		head, r.value = binary.LittleEndian.AppendUint32(head, uint32(len(r.value))), nil
	}
	return &item{data: string(head) + string(r.value), offset: r.offset}
}

// appendKey appends the first two parts of item.data, without flags.
func appendKey(dst, key []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(key))<<flagBits), key...)
}

func (it *item) has(flag byte) bool { return it.data[0]&flag != 0 }

// bytes returns it.data without copying it. The result must not be modified.
func (it *item) bytes() []byte { return unsafe.Slice(unsafe.StringData(it.data), len(it.data)) }

// keyRange returns the position of the key in it.data. It is small enough to be inlined into the index's comparison.
func (it *item) keyRange() (start, end int) {
	for shift := 0; ; shift += 7 {
		b := it.data[start]
		start++
		end |= int(b&0x7f) << shift
		if b < 0x80 {
			return start, start + end>>flagBits
		}
	}
}

func (it *item) key() []byte {
	start, end := it.keyRange()
	return it.bytes()[start:end:end]
}

// value returns nil if the value must be read from the log.
func (it *item) value() []byte {
	switch _, end := it.keyRange(); {
	case it.has(inLogFlag):
		return nil
	case it.has(expiresFlag):
		return it.bytes()[end+expiryBytes:]
	default:
		return it.bytes()[end:]
	}
}

// size returns the length of the value, even if it is not in memory.
func (it *item) size() int {
	if it.has(inLogFlag) {
		return int(binary.LittleEndian.Uint32(it.bytes()[len(it.data)-4:]))
	}
	return len(it.value())
}

func (it *item) liveAt(nowMs int64) bool {
	return it != nil && (!it.has(expiresFlag) || nowMs < it.expiresMs())
}

// expiresMs returns 0 if it never expires.
func (it *item) expiresMs() int64 {
	if !it.has(expiresFlag) {
		return 0
	}
	_, end := it.keyRange()
	return int64(binary.LittleEndian.Uint64(it.bytes()[end:]))
}

// indexBytes returns the memory of it, which may be nil, without its value.
func (it *item) indexBytes() int64 {
	if it == nil {
		return 0
	}
	return indexBytes(it.key(), it.has(expiresFlag))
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
	less := func(a, b *item) bool {
		aStart, aEnd := a.keyRange()
		bStart, bEnd := b.keyRange()
		return a.data[aStart:aEnd] < b.data[bStart:bEnd]
	}
	return &index{Tree: sorted.NewTree(less)}
}

// pivot returns a search key that is valid until the next call.
func (x *index) pivot(key []byte) *item {
	x.probeKey = appendKey(x.probeKey[:0], key)
	x.probe.data = unsafe.String(unsafe.SliceData(x.probeKey), len(x.probeKey))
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
