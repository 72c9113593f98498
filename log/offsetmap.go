package log

import (
	"hash/maphash"

	"github.com/felixlog/felix/internal/ids"
)

const (
	// maxCompactionKeys limits the distinct keys in one compaction pass. Each key needs up to two 24-byte slots.
	maxCompactionKeys = 1 << 20
	// minOffsetSlots is the initial capacity of an offsetMap.
	minOffsetSlots = 1 << 10
)

// offsetMap is an open-addressing hash table from record key to latest offset, used by compaction. It stores 128-bit
// hashes instead of keys. Accidental collisions are negligible, and random seeds prevent crafted ones.
type offsetMap struct {
	seeds [2]maphash.Seed
	slots []offsetSlot // a power of two, at most three quarters full
	used  int
	limit int
}

type offsetSlot struct {
	high, low uint64
	offset    ids.Offset // -1 in a free slot
}

func newOffsetMap(limit int) *offsetMap {
	return &offsetMap{
		seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}, slots: freeSlots(minOffsetSlots), limit: limit,
	}
}

// freeSlots returns n empty slots.
func freeSlots(n int) []offsetSlot {
	slots := make([]offsetSlot, n)
	for i := range slots {
		slots[i].offset = -1
	}
	return slots
}

func (m *offsetMap) hash(key []byte) (high, low uint64) {
	return maphash.Bytes(m.seeds[0], key), maphash.Bytes(m.seeds[1], key)
}

// put records off as the latest offset of key. It returns false if the key is new and the map is full.
func (m *offsetMap) put(key []byte, off ids.Offset) bool {
	high, low := m.hash(key)
	s := m.slot(high, low)
	if s.offset < 0 {
		if m.used >= m.limit {
			return false
		}
		if m.used++; m.used > len(m.slots)/4*3 {
			m.grow()
			s = m.slot(high, low)
		}
	}
	*s = offsetSlot{high, low, off}
	return true
}

// newest returns the latest offset of key, or -1 if it is not in the map.
func (m *offsetMap) newest(key []byte) ids.Offset { return m.slot(m.hash(key)).offset }

// slot returns the slot of a key, or the free one where it belongs.
func (m *offsetMap) slot(high, low uint64) *offsetSlot {
	mask := uint64(len(m.slots) - 1)
	for i := high & mask; ; i = (i + 1) & mask {
		if s := &m.slots[i]; s.offset < 0 || s.high == high && s.low == low {
			return s
		}
	}
}

func (m *offsetMap) grow() {
	old := m.slots
	m.slots = freeSlots(2 * len(old))
	for _, s := range old {
		if s.offset >= 0 {
			*m.slot(s.high, s.low) = s
		}
	}
}
