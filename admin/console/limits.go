package console

import "sync"

// One user may hold only a part of a node's event streams and transfers, so that it cannot block the other users.
const (
	maxEventStreamsPerUser = maxEventStreams / 4
	maxTransfersPerUser    = maxTransfers / 2
)

// userLimiter counts the concurrent operations of each user, across its sessions. The zero value is ready to use.
type userLimiter struct {
	mu     sync.Mutex
	counts map[userKey]int
}

type userKey struct{ tenant, principal string }

// tryAcquire counts an operation, unless the user of s already has limit of them.
func (l *userLimiter) tryAcquire(s *session, limit int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := userKey{s.tenant, s.principal}
	if l.counts[key] >= limit {
		return false
	}
	if l.counts == nil {
		l.counts = map[userKey]int{}
	}
	l.counts[key]++
	return true
}

func (l *userLimiter) release(s *session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := userKey{s.tenant, s.principal}
	if l.counts[key]--; l.counts[key] == 0 {
		delete(l.counts, key)
	}
}

// acquireTransfer waits until the node has capacity for a download or a large form.
func (r *request) acquireTransfer() (release func(), err error) {
	c := r.console
	if !c.userTransfers.tryAcquire(r.session, maxTransfersPerUser) {
		c.metrics.rejected.WithLabelValues(rejectLimit).Inc()
		return nil, unavailable("You have too many downloads or large forms in progress. Try again when one has finished.")
	}
	releaseSlot, err := acquire(r.ctx, c.transfers)
	if err != nil {
		c.userTransfers.release(r.session)
		return nil, err
	}
	return func() {
		releaseSlot()
		c.userTransfers.release(r.session)
	}, nil
}

// acquireEventStream reserves one of the node's event streams.
func (r *request) acquireEventStream() error {
	c := r.console
	if !c.userStreams.tryAcquire(r.session, maxEventStreamsPerUser) {
		return unavailable("You are running too many live views on this node. Close one.")
	}
	select {
	case c.streams <- struct{}{}:
		return nil
	default:
		c.userStreams.release(r.session)
		return unavailable("This node is running too many live views. Close one, or use another node.")
	}
}

func (r *request) releaseEventStream() {
	<-r.console.streams
	r.console.userStreams.release(r.session)
}
