package felixproto

import "sync"

// taskGroup is a wait group that rejects new goroutines once it is closed. Broker callbacks can try to start work
// during or after shutdown.
type taskGroup struct {
	mu     sync.Mutex
	closed bool // guarded by mu
	wg     sync.WaitGroup
}

// start runs f in a new goroutine. It returns false if the group is closed.
func (t *taskGroup) start(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	t.wg.Go(f)
	return true
}

// closeAndWait closes the group and waits for its goroutines.
func (t *taskGroup) closeAndWait() {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	t.wg.Wait()
}
