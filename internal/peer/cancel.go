package peer

import (
	"context"
	"math"
	"sync"
)

// cancelTimeout in place of a timeout marks a message that cancels the request with the same ID.
const cancelTimeout = math.MaxUint32

// cancel asks the other node to stop handling a request. It does nothing if the connection is backed up, because the
// caller must not wait. The request then ends at its deadline.
func (c *client) cancel(id uint64) {
	select {
	case c.queue <- message{id: id, timeoutMs: cancelTimeout}:
	default:
	}
}

// runningRequests holds the cancel functions of one connection's requests.
type runningRequests struct {
	mu   sync.Mutex
	byID map[uint64]context.CancelFunc
}

// start returns a function that calls h for req. It must be called in the order of arrival, so that a cancellation
// finds its request. A cancellation gets an empty response, which the caller ignores.
func (r *runningRequests) start(ctx context.Context, from *Conn, h Handler, req message) (serve func() []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if req.timeoutMs == cancelTimeout {
		if cancel := r.byID[req.id]; cancel != nil {
			cancel()
		}
		return func() []byte { return nil }
	}
	if r.byID == nil {
		r.byID = map[uint64]context.CancelFunc{}
	}
	ctx, cancel := requestContext(ctx, req)
	r.byID[req.id] = cancel
	return func() []byte {
		body := h(ctx, from, req.body)
		cancel()
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.byID, req.id)
		return body
	}
}
