package httpproto

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
)

const (
	// leaderWait limits one wait on a leader. A request then looks for new partitions.
	leaderWait = 3 * time.Second
	// minRoundTime keeps a request from spinning if its waits end at once, as when other workers take every job.
	minRoundTime = 10 * time.Millisecond
	// failurePause separates the attempts of a request while a partition is unavailable.
	failurePause = 200 * time.Millisecond
	// maxNotified exceeds the connections of a node.
	maxNotified = 1 << 24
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

// subscribe notifies done when the call with the given key ends. It starts that with run, unless it is running. If
// competing is set, the waiters want the same jobs, so only some of them are notified.
func (w *waits) subscribe(
	key string, competing bool, done chan<- struct{}, run func(context.Context) error,
) (unsubscribe func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	waiters := w.waiters[key]
	if waiters == nil {
		waiters = map[chan<- struct{}]bool{}
		if w.ctx.Err() == nil {
			w.waiters[key] = waiters
			w.calls.Go(func() { w.serve(key, competing, run) })
		}
	}
	waiters[done] = true
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(waiters, done)
	}
}

// serve repeats run until it has notified all waiters of key. While jobs remain, it notifies twice as many each time.
func (w *waits) serve(key string, competing bool, run func(context.Context) error) {
	for count := 1; ; count = min(2*count, maxNotified) {
		started := time.Now()
		err := run(w.ctx)
		if err != nil {
			_ = await.Sleep(w.ctx, failurePause) // the next attempt of each request reports the error
		}
		if err != nil || !competing || w.ctx.Err() != nil {
			count = maxNotified
		} else if time.Since(started) > minRoundTime {
			count = 1
		}
		if remaining := w.notify(key, count); remaining == 0 {
			return
		}
		_ = await.Sleep(w.ctx, minRoundTime) // lets them claim their jobs
	}
}

// notify notifies up to count waiters of key, and returns the number of the others.
func (w *waits) notify(key string, count int) (remaining int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	waiters := w.waiters[key]
	for done := range waiters {
		if count == 0 {
			return len(waiters)
		}
		select {
		case done <- struct{}{}:
			count--
		default: // another call has notified it
		}
		delete(waiters, done)
	}
	delete(w.waiters, key)
	return 0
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
		op.Partitions = slices.Sorted(slices.Values(a.partitions))
		req := c.requestFor(&op)
		key := fmt.Sprintf("%v %q %q %d %d %v", op.Topic, req.Principal, op.Queue, op.Offset, a.leader, op.Partitions)
		defer w.subscribe(key, op.Kind == opAwaitJob, done, func(ctx context.Context) error {
			_, err := c.s.send(ctx, waitMethod, a.leader, &req)
			return err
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
