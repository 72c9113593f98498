package broker

import (
	"sync"
	"time"

	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// commitWait is the state of a written Publication that is waiting for its commit.
type commitWait struct {
	waiter   Waiter
	owner    *Publication // the receiver bound to waiter.Notify; binding allocates, so it is done once
	timeouts *commitTimeouts

	// The remaining fields are guarded by timeouts.mu.
	entry    deadline.Entry[Publication]
	expiring bool  // the timer is cancelling the wait and is responsible for completing the publish
	notified bool  // the replica reported a result while expiring was set
	err      error // that result
}

// awaitCommit arranges for p to complete when the high watermark reaches until, or when the wait times out. It does
// not block. The caller must not use p afterwards.
func (p *Publication) awaitCommit(until ids.Offset) {
	s, w := p.Shard, &p.commit
	p.Batch.Release() // already written
	p.Batch = nil
	s.b.writes.scheduler.AddUncommitted(&s.queue, 1)
	if w.owner != p {
		w.owner, w.waiter.Notify = p, p.onCommit
	}
	w.waiter.Until, w.waiter.Level, w.timeouts = until, p.level, &s.b.writes.leaderTimeouts
	if s.topic.Load().Consistency == metadata.ConsistencyQuorum {
		w.timeouts = &s.b.writes.quorumTimeouts
	}
	w.timeouts.add(p)
	if waiting, err := s.Wait(&w.waiter); !waiting {
		p.onCommit(err)
	}
}

// onCommit receives the result of p's commit wait from the replica.
func (p *Publication) onCommit(err error) {
	if err != nil {
		err = commitError(err)
	}
	if p.commit.timeouts.remove(p, err) {
		p.finishCommit(err)
	}
}

// finishCommit completes a publish that waited for its commit, and resumes the shard's queue if it was paused.
func (p *Publication) finishCommit(err error) {
	s := p.Shard
	if err == nil {
		err = p.sequenceError()
	}
	p.finish(err)
	s.b.writes.scheduler.AddUncommitted(&s.queue, -1)
}

// commitTimeouts fails publishes that wait too long for their commit. All shards share one timer, which stops when no
// publish is waiting.
//
// The timer cancels waits without holding mu, because a replica can be blocked on its disk. A commit that arrives in
// that window leaves completion to the timer, so that the Publication is not reused while the timer still uses it.
type commitTimeouts struct {
	timeout time.Duration
	err     error // reported on timeout
	now     func() time.Time

	mu      sync.Mutex // guards the fields below
	queue   deadline.Queue[Publication]
	timer   *time.Timer // nil until first used
	armed   bool
	stopped bool
}

// add starts p's timeout.
func (c *commitTimeouts) add(p *Publication) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.commit.notified = false
	c.queue.Set(p, &p.commit.entry, c.now().Add(c.timeout))
	if !c.armed {
		c.armLocked(c.timeout)
	}
}

// remove cancels p's timeout because its wait ended with err. It reports whether the caller should complete p. If it
// returns false, the timer will.
func (c *commitTimeouts) remove(p *Publication, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p.commit.expiring {
		p.commit.notified, p.commit.err = true, err
		return false
	}
	c.queue.Remove(&p.commit.entry)
	return true
}

// armLocked sets the timer to fire after d, unless it has been stopped.
func (c *commitTimeouts) armLocked(d time.Duration) {
	if c.stopped {
		return
	}
	c.armed = true
	if c.timer == nil {
		c.timer = time.AfterFunc(d, c.expire)
	} else {
		c.timer.Reset(d)
	}
}

// expireRetryDelay is how soon the timer tries again to cancel a wait that it could not cancel.
const expireRetryDelay = 10 * time.Millisecond

// expire fails the publishes whose deadline has passed.
func (c *commitTimeouts) expire() {
	var expired []*Publication
	c.mu.Lock()
	now := c.now()
	for p := c.queue.PopExpired(now); p != nil; p = c.queue.PopExpired(now) {
		p.commit.expiring = true
		expired = append(expired, p)
	}
	c.armed = false
	if c.queue.Len() > 0 {
		c.armLocked(max(c.queue.Next().Sub(now), time.Millisecond))
	}
	c.mu.Unlock()
	for _, p := range expired {
		cancelled := p.Shard.CancelWait(&p.commit.waiter)
		c.mu.Lock()
		p.commit.expiring = false
		notified, err := p.commit.notified, p.commit.err
		if !cancelled && !notified {
			// Either onCommit is about to run and will remove this deadline, or the wait is not registered yet.
			c.queue.Set(p, &p.commit.entry, c.now().Add(expireRetryDelay))
			c.armLocked(expireRetryDelay)
		}
		c.mu.Unlock()
		switch {
		case cancelled:
			p.finishCommit(c.err)
		case notified:
			p.finishCommit(err)
		}
	}
}

// stop permanently stops the timer. Publishes that are still waiting fail when their replica closes.
func (c *commitTimeouts) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopped = true
	if c.timer != nil {
		c.timer.Stop()
	}
}

// commitError converts a failed commit wait into the error for the publisher. The batch was written and may still
// become visible, so the error must not look like a rejection.
func commitError(err error) error {
	switch errcode.Of(err) {
	case errcode.StorageFailed, errcode.QuorumTimeout, errcode.Unacknowledged:
		return err
	default:
		return errcode.Newf(errcode.LeadershipLost, "broker: written, but the commit failed: %w", err)
	}
}
