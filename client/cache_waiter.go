package client

import (
	"sync"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

// responseWaiter is the reusable state of a call that waits for a pipeline. Its timer keeps running from one call to
// the next, because resetting it would be a large part of a call's cost.
type responseWaiter struct {
	// response receives at most two values, so no sender blocks. The pipeline sends the response, or nil if it has failed.
	// The timer sends nil at the deadline.
	response chan wire.Message

	mu       sync.Mutex
	deadline time.Time // zero between calls
	timer    *time.Timer
	firesAt  time.Time // zero if the timer is not running
}

func newResponseWaiter() *responseWaiter {
	w := &responseWaiter{response: make(chan wire.Message, 2)}
	w.timer = time.AfterFunc(time.Hour, w.checkDeadline)
	return w
}

// setDeadline replaces the deadline. The zero time clears it.
func (w *responseWaiter) setDeadline(t time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.deadline = t; !t.IsZero() && (w.firesAt.IsZero() || t.Before(w.firesAt)) {
		w.firesAt = t
		w.timer.Reset(time.Until(t))
	}
}

func (w *responseWaiter) checkDeadline() {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch left := time.Until(w.deadline); {
	case w.deadline.IsZero():
	case left > 0: // the timer was set for an earlier call
		w.timer.Reset(left)
	default:
		w.deadline = time.Time{}
		w.response <- nil
	}
	w.firesAt = w.deadline
}

// stop ends the timer of a waiter that is not used again.
func (w *responseWaiter) stop() {
	w.setDeadline(time.Time{})
	w.timer.Stop()
}
