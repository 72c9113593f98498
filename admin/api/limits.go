package api

import (
	"context"
	"sync"
)

// keyedSemaphore is a set of counting semaphores, one per key. Idle keys use no memory. It is safe for concurrent
// use.
type keyedSemaphore struct {
	perKey int

	mu      sync.Mutex
	entries map[string]*semaphoreEntry // guarded by mu
}

type semaphoreEntry struct {
	slots chan struct{}
	refs  int // holders plus waiters; guarded by keyedSemaphore.mu
}

func newKeyedSemaphore(perKey int) *keyedSemaphore {
	return &keyedSemaphore{perKey: perKey, entries: map[string]*semaphoreEntry{}}
}

// acquire waits for one of key's slots, or until ctx is done. It returns a function that releases the slot.
func (s *keyedSemaphore) acquire(ctx context.Context, key string) (func(), error) {
	s.mu.Lock()
	h := s.entries[key]
	if h == nil {
		h = &semaphoreEntry{slots: make(chan struct{}, s.perKey)}
		s.entries[key] = h
	}
	h.refs++
	s.mu.Unlock()
	unref := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if h.refs--; h.refs == 0 {
			delete(s.entries, key)
		}
	}
	select {
	case h.slots <- struct{}{}:
		return func() { <-h.slots; unref() }, nil
	case <-ctx.Done():
		unref()
		return nil, unavailable()
	}
}

// acquireSlot waits for a slot in a channel semaphore, or until ctx is done. It returns a function that releases the
// slot.
func acquireSlot(ctx context.Context, slots chan struct{}) (func(), error) {
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, unavailable()
	}
}
