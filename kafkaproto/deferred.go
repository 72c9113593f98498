package kafkaproto

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/budget"
)

// deferredResponse is a delayedRequest that a group coordinator callback completes, so no goroutine blocks on it. The
// first of the callback, server shutdown and connection close completes it; later events are ignored. It is not
// pooled, so the callback may be retained indefinitely.
type deferredResponse[R any] struct {
	writesOffsets bool // the request changes committed offsets; see awaitOffsetWrites

	mu             sync.Mutex
	call           *call // guarded by mu: nil once claimed
	shutdownResult R     // the result to send if the server shuts down first
	respond        func(*call, R)

	delayed *budget.Budget
	// At most one of these is set, for a large request.
	delayedBytes int64         // acquired from delayed
	completed    chan struct{} // closed by claim
}

// deferResponse postpones the response to c until done is called, once, from any goroutine. done passes its result to
// respond. If the server shuts down first, respond receives shutdownResult instead.
//
// respond gets a copy of c without the request, so the handler must copy any request data that respond needs. The
// handler must not reply to c itself.
func deferResponse[R any](c *call, shutdownResult R, respond func(*call, R)) (done func(R)) {
	clone := *c
	clone.clientID, clone.body, clone.frame, clone.req = nil, nil, nil, nil
	l := &deferredResponse[R]{writesOffsets: c.api.key == keyOffsetCommit ||
		c.api.key == keyOffsetDelete, call: &clone, shutdownResult: shutdownResult, respond: respond}
	l.delayed = c.conn.memory.Load().delayed
	// The response and the coordinator's copy of the request outlive the handler's reservation. If they do not fit in
	// the budget for delayed requests, the reader keeps that reservation and reads no further request until the end.
	switch {
	case c.reserved == 0:
	case c.api.key == int16(kmsg.JoinGroup), c.api.key == int16(kmsg.SyncGroup):
		// The coordinator charges these to the member, and a rebalance can take minutes.
	case l.delayed.TryAcquire(c.reserved):
		l.delayedBytes = c.reserved
	default:
		l.completed = make(chan struct{})
		c.completed = l.completed
	}
	c.conn.park(c.slot, l)
	if c.conn.draining.Load() {
		l.forceComplete()
	}
	return l.done
}

// claim returns the call and the respond function to the first caller, and nil afterwards. It clears both so that the
// connection can be garbage collected.
func (l *deferredResponse[R]) claim() (*call, func(*call, R)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c, respond := l.call, l.respond
	l.call, l.respond = nil, nil
	if c != nil {
		l.delayed.Release(l.delayedBytes)
		if l.completed != nil {
			close(l.completed)
		}
	}
	return c, respond
}

// done responds with result unless the request has already completed.
func (l *deferredResponse[R]) done(result R) {
	if c, respond := l.claim(); c != nil {
		respond(c, result)
		c.conn.progress.Signal() // wake awaitOffsetWrites
	}
}

// retain and release do nothing, because a deferredResponse is not pooled.
func (l *deferredResponse[R]) retain() {}

func (l *deferredResponse[R]) release() {}

// forceComplete responds with the shutdown result.
func (l *deferredResponse[R]) forceComplete() { l.done(l.shutdownResult) }

// abandon drops the response. The coordinator's operation continues.
func (l *deferredResponse[R]) abandon() {
	if c, _ := l.claim(); c != nil {
		c.skipResponse()
	}
}

func (l *deferredResponse[R]) changesOffsets() bool { return l.writesOffsets }

// awaitOffsetWrites waits for the OffsetCommit and OffsetDelete requests that precede s on this connection. This
// gives a pipelined OffsetFetch read-your-writes consistency. Only handlers may call it.
func (c *conn) awaitOffsetWrites(s *slot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.offsetWritePendingLocked(s) && !c.closed.Load() {
		c.progress.Wait()
	}
}

// offsetWritePendingLocked reports whether a request ahead of the slot before is still changing committed offsets.
func (c *conn) offsetWritePendingLocked(before *slot) bool {
	for s := c.slots.Front(); s != nil && s != before; s = s.node.Next() {
		if w, ok := s.delayed.(interface{ changesOffsets() bool }); ok && w.changesOffsets() {
			return true
		}
	}
	return false
}

// batchResult is the result of an operation on several items: either one error for all of them or an error per item.
type batchResult struct {
	err      error
	itemErrs []error
}

// errAt returns the error of item i.
func (o *batchResult) errAt(i int) error {
	switch {
	case o.err != nil:
		return o.err
	case i < len(o.itemErrs):
		return o.itemErrs[i]
	default:
		return nil
	}
}
