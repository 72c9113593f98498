package cache

import (
	"sync"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
)

const (
	// sharedEvents is how many offsets apart two watches can be and still share an encoding.
	sharedEvents = 256
	// sharedEventBytes limits the encodings that one shard retains.
	sharedEventBytes = 1 << 20
)

// encodings is a direct-mapped cache of encoded events. The watches of one term share it.
type encodings struct {
	mu     sync.Mutex
	memory *budget.Budget // nil after close
	slots  map[ids.Offset]encodedEvent
}

type encodedEvent struct {
	offset ids.Offset
	key    []byte // including the key space
	frame  []byte
}

func newEncodings(parent *budget.Budget) *encodings {
	return &encodings{memory: parent.Child(sharedEventBytes), slots: map[ids.Offset]encodedEvent{}}
}

func (e encodedEvent) bytes() int64 { return int64(cap(e.key) + cap(e.frame)) }

func (s *encodings) clearLocked() {
	s.memory.Release(s.memory.Used())
	clear(s.slots)
}

// close releases the memory of s, which may be nil.
func (s *encodings) close() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearLocked()
	s.memory = nil
}

// Encode returns encode(e), which is read-only. It reuses the result of another watch if possible, so all watches must
// pass the same pure function.
func (w *Watch) Encode(e Event, encode func(Event) []byte) []byte {
	if len(e.Value) > sharedEventBytes/2 {
		return encode(e)
	}
	s, slot := w.encodings, e.Offset%sharedEvents
	s.mu.Lock()
	defer s.mu.Unlock()
	old, ok := s.slots[slot]
	if ok && old.offset == e.Offset {
		return old.frame
	}
	encoded := encodedEvent{offset: e.Offset, key: []byte(valueSpace + e.Key), frame: encode(e)}
	// A slow watch must not displace the newer event that the other watches are about to send.
	if s.memory == nil || old.offset > e.Offset {
		return encoded.frame
	}
	delete(s.slots, slot)
	if s.memory.Release(old.bytes()); encoded.bytes() > s.memory.Available() {
		s.clearLocked()
	}
	if s.memory.TryAcquire(encoded.bytes()) {
		s.slots[slot] = encoded
	}
	return encoded.frame
}

// ReadEncoded consumes the only unread change without reading the log, if another watch has encoded it in at most
// maxBytes. Otherwise it returns nil, and the caller uses Read.
func (w *Watch) ReadEncoded(maxBytes int) []byte {
	next, end, err := w.unread()
	if err != nil || next+1 != end || len(w.snapshot) > 0 {
		return nil
	}
	w.encodings.mu.Lock()
	e, ok := w.encodings.slots[next%sharedEvents]
	w.encodings.mu.Unlock()
	// A watch that was resumed at an offset has changes to other keys in its unread range.
	if !ok || e.offset != next || !w.matches(e.key) || len(e.frame) > maxBytes {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.next = end
	return e.frame
}
