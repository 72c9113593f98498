package queue

import (
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/ids"
)

// activity counts what the workers of one queue have done on this node. All shards of the queue share it, because a sum
// of separate counters would fall when one shard moves away, and Prometheus would take the rest for new events.
type activity struct {
	delivered, acked, failed, deadLettered atomic.Int64

	groups int // guarded by activities.mu
}

type activityKey struct {
	topic ids.TopicID
	group string
}

// activities holds the activity of each loaded queue. mu is a leaf lock.
type activities struct {
	mu      sync.Mutex
	byQueue map[activityKey]*activity
}

// acquire returns the activity for a new group, which must call release when it is unloaded.
func (as *activities) acquire(key activityKey) *activity {
	as.mu.Lock()
	defer as.mu.Unlock()
	a := as.byQueue[key]
	if a == nil {
		a = new(activity)
		as.byQueue[key] = a
	}
	a.groups++
	return a
}

func (as *activities) release(key activityKey, a *activity) {
	as.mu.Lock()
	defer as.mu.Unlock()
	if a.groups--; a.groups == 0 {
		delete(as.byQueue, key)
	}
}
