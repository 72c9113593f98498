package httpproto

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
)

const (
	// leaderWait limits one wait on a leader. A request then checks its permissions and the leaders again.
	leaderWait = 3 * time.Second
	// minRoundTime keeps a request from spinning if its waits end at once, as when other workers take every job.
	minRoundTime = 10 * time.Millisecond
	// failurePause separates the attempts of a request while a partition is unavailable.
	failurePause = 200 * time.Millisecond
)

// waits lets the requests that wait for the same thing share one call to each leader. A call cannot be cancelled on
// another node, so calls for each request would pile up there.
type waits struct {
	waiting prometheus.Gauge
	ctx     context.Context // ends with close
	cancel  func()
	calls   sync.WaitGroup

	mu      sync.Mutex
	waiters map[string]map[chan<- struct{}]bool // by call
}

func newWaits(waiting prometheus.Gauge) *waits {
	ctx, cancel := context.WithCancel(context.Background())
	return &waits{waiting: waiting, ctx: ctx, cancel: cancel, waiters: map[string]map[chan<- struct{}]bool{}}
}

func (w *waits) close() {
	w.mu.Lock()
	w.cancel()
	w.mu.Unlock()
	w.calls.Wait()
}

// subscribe notifies done when the call with the given key ends. It starts that with run, unless it is running.
func (w *waits) subscribe(key string, done chan<- struct{}, run func(context.Context)) (unsubscribe func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	waiters := w.waiters[key]
	if waiters == nil {
		waiters = map[chan<- struct{}]bool{}
		if w.ctx.Err() == nil {
			w.waiters[key] = waiters
			w.calls.Go(func() {
				run(w.ctx)
				w.notify(key)
			})
		}
	}
	waiters[done] = true
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(waiters, done)
	}
}

func (w *waits) notify(key string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for done := range w.waiters[key] {
		select {
		case done <- struct{}{}:
		default: // another call has notified it
		}
	}
	delete(w.waiters, key)
}

// assignment is the partitions that one broker leads.
type assignment struct {
	leader     ids.BrokerID
	partitions []int32
}

// await blocks until op ends on one of the leaders, or for at most d. It returns false if the request must respond now.
// round is when the caller's last attempt began.
func (c *call) await(op operation, leaders []assignment, round time.Time, d time.Duration) bool {
	w, done := c.s.waits, make(chan struct{}, 1)
	c.s.memory.Release(&c.memory)
	w.waiting.Inc()
	defer w.waiting.Dec()
	op.Worker, op.Limit, op.MaxBytes = "", 0, 0
	for _, a := range leaders {
		op.Partitions = a.partitions
		req := c.requestFor(&op)
		key := fmt.Sprintf("%v %q %q %d %v", op.Topic, req.Principal, op.Queue, op.Offset, a)
		defer w.subscribe(key, done, func(ctx context.Context) {
			if _, err := c.s.send(ctx, waitMethod, a.leader, &req); err != nil {
				_ = await.Sleep(ctx, failurePause) // the next attempt of each request reports the error
			}
		})()
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	case <-c.ctx.Done():
	case <-w.ctx.Done():
	}
	return w.ctx.Err() == nil && await.Sleep(c.ctx, minRoundTime-time.Since(round)) == nil && c.ctx.Err() == nil
}
