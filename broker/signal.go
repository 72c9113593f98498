package broker

import (
	"context"
	"sync"
	"time"
)

// signal wakes any number of goroutines. The zero value is ready to use.
type signal struct {
	mu sync.Mutex
	ch chan struct{} // nil if no goroutine is waiting
}

// next returns a channel that the next broadcast closes.
func (s *signal) next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

func (s *signal) broadcast() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch != nil {
		close(s.ch)
		s.ch = nil
	}
}

// trigger wakes as many worker goroutines as its capacity.
type trigger chan struct{}

func (t trigger) fire() {
	select {
	case t <- struct{}{}:
	default:
	}
}

// serve calls work until it returns false, and again after each fire, until ctx is done.
func (t trigger) serve(ctx context.Context, work func() (more bool)) {
	for ctx.Err() == nil {
		if !work() {
			select {
			case <-t:
			case <-ctx.Done():
			}
		}
	}
}

// every calls f periodically until ctx is done.
func every(ctx context.Context, interval time.Duration, f func()) {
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
