package queue

import (
	"context"
	"sync"
	"time"
)

// workerPause is the longest pause between the requests of a worker that counts as running.
const workerPause = 5 * time.Second

// workerActivity tracks a group's native and HTTP workers, which unlike share consumers have no membership. It is not
// stored.
type workerActivity struct {
	mu     sync.Mutex
	polls  int       // in progress
	seenAt time.Time // zero if this leader has seen no worker
}

// noteWorker records a worker's request, and adds polls to those in progress. It does not need the machine's lock.
func (g *group) noteWorker(polls int) {
	g.workers.mu.Lock()
	defer g.workers.mu.Unlock()
	g.workers.polls += polls
	g.workers.seenAt = g.m.s.opts.Now()
}

func (g *group) hasWorkers() bool {
	w := &g.workers
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.seenAt.IsZero() && (w.polls > 0 || g.inFlight() > 0 || g.m.s.opts.Now().Sub(w.seenAt) < workerPause)
}

// HasWorkers reports whether a native or HTTP worker waits for a job, may be running one, or has just made a request.
// After a deletion, its next poll would create the group again, and repeat every job in the stream.
func (q Queue) HasWorkers(ctx context.Context) (found bool, err error) {
	err = q.do(ctx, func(m *machine) error {
		g := m.groups[q.name]
		found = g != nil && g.hasWorkers()
		return nil
	})
	return found, err
}
