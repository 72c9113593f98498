package await

import (
	"context"
	"sync"
	"time"
)

// Sleep waits for d, or until ctx is done. It returns context.Cause(ctx), which is nil unless ctx is done.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// Every calls f at each tick of the interval until ctx is done.
func Every(ctx context.Context, interval time.Duration, f func()) {
	t := time.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			f()
		}
	}
}

// Signal wakes any number of goroutines when some state changes. It is safe for concurrent use, and the zero value is
// ready to use.
type Signal struct {
	mu sync.Mutex
	ch chan struct{} // nil if no goroutine is waiting
}

// Next returns a channel that the next Broadcast closes. To miss no change, call it before reading the state, or while
// holding the lock that guards the state.
func (s *Signal) Next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

// Broadcast closes the channel that Next has returned, if any. Call it after changing the state.
func (s *Signal) Broadcast() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch != nil {
		close(s.ch)
		s.ch = nil
	}
}
