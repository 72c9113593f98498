package kafkaproto

import "time"

// wait parks the request until all its batches are committed, without blocking. It returns false if the caller should
// respond now. It holds the lock throughout, so that no callback sees a partly registered request.
func (p *produceOp) wait() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conn.park(p.slot, p)
	if p.conn.closed.Load() {
		p.claimed = true
		return false
	}
	for i := range p.parts {
		part := &p.parts[i]
		if part.shard == nil || part.err != nil {
			continue
		}
		part.waiter.Until, part.waiter.Level = part.res.Next, part.res.Level
		p.refs.Add(1)
		waiting, err := part.shard.Wait(&part.waiter)
		if !waiting {
			part.err = err
			p.refs.Add(-1)
			continue
		}
		part.waiting = true
		p.pending++
	}
	if p.pending == 0 {
		p.claimed = true
		return false
	}
	limit := min(p.timeout, p.srv.opts.CommitTimeout)
	if limit <= 0 {
		p.failPendingLocked(errCommitTimeout)
		return false
	}
	p.refs.Add(1)
	if p.timer == nil {
		p.timer = time.AfterFunc(limit, p.onTimeout)
	} else {
		p.timer.Reset(limit)
	}
	return true
}

// onCommit is called when the batch of partition i is committed, or with an error if it never will be.
func (p *produceOp) onCommit(i int, err error) {
	p.mu.Lock()
	part := &p.parts[i]
	if part.waiting {
		part.waiting = false
		part.err = err
		p.pending--
	}
	claimed := p.pending == 0 && !p.claimed
	if claimed {
		p.claimed = true
		p.stopTimerLocked()
	}
	p.mu.Unlock()
	if claimed {
		p.respond()
	}
	p.release()
}

// onTimeout fails the partitions that are still uncommitted and responds.
func (p *produceOp) onTimeout() {
	p.mu.Lock()
	claimed := !p.claimed
	if claimed {
		p.failPendingLocked(errCommitTimeout)
	}
	p.mu.Unlock()
	if claimed {
		p.respond()
	}
	p.release()
}

// failPendingLocked claims the request and fails all waiting partitions with err.
func (p *produceOp) failPendingLocked(err error) {
	p.claimed = true
	for i := range p.parts {
		part := &p.parts[i]
		if !part.waiting {
			continue
		}
		part.waiting = false
		part.err = err
		p.pending--
		if part.shard.CancelWait(&part.waiter) {
			p.refs.Add(-1)
		}
	}
}

func (p *produceOp) stopTimerLocked() {
	if p.timer != nil && p.timer.Stop() {
		p.refs.Add(-1)
	}
}

func (p *produceOp) retain() { p.refs.Add(1) }

// forceComplete does nothing: even during shutdown, a Produce request waits for its commit or timeout.
func (p *produceOp) forceComplete() {}

// abandon implements delayedRequest. The appended records stay in the log.
func (p *produceOp) abandon() {
	p.mu.Lock()
	claimed := !p.claimed
	if claimed {
		p.failPendingLocked(errCommitTimeout)
		p.stopTimerLocked()
	}
	conn, slot := p.conn, p.slot
	p.mu.Unlock()
	if claimed {
		conn.complete(slot, nil)
		p.release()
	}
}
