package kafkaproto

import (
	"sync/atomic"
	"time"
)

// A delayed fetch is claimed exactly once, under its lock, by the handler, a shard whose high watermark advanced, the
// timer or the closing connection. The claimant cancels the remaining waiters and completes the slot. The handler,
// the timer and each waiter hold a reference, so the fetchOp is not reused while any of them can still call it.
// Only hold and startAgain give up a claim, after which the fetch is claimed once more.

// minResponseGrant is the least response memory that a fetch accepts, unless it needs less. Below that it waits.
const minResponseGrant = 1 << 20

// A completion check scans every partition of a fetch, so running one on every append would cost producers quadratic
// time. A fetch with more than batchCheckThreshold partitions therefore batches its checks on a timer. The delay is
// batchCheckDelay or batchCheckBackoff times the duration of the last check, whichever is longer.
const (
	batchCheckThreshold = 256 // partitions
	batchCheckDelay     = 5 * time.Millisecond
	batchCheckBackoff   = 10
)

// memoryRetryInterval is how often a fetch retries acquiring response memory.
const memoryRetryInterval = 10 * time.Millisecond

// start returns true if the caller should respond now. Otherwise it parks the fetch and registers it with its shards.
// It holds the lock throughout, so that no callback sees a partly registered fetch.
func (f *fetchOp) start() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.claimLocked(!time.Now().Before(f.deadline)) {
		return true
	}
	f.parkLocked()
	if f.cannotWait {
		return f.claimLocked(true)
	}
	if f.batchesChecksLocked() {
		f.checkPending = true
		f.registerAllLocked()
		if f.checkPending && f.claimLocked(false) {
			f.cancelWaitsLocked()
			return true
		}
		f.armTimerLocked()
		return false
	}
	for i := range f.parts {
		if f.watchLocked(&f.parts[i]) {
			return true
		}
	}
	f.armTimerLocked()
	return false
}

// parkLocked attaches the fetch to its slot, and sets cannotWait if it must respond now. Only the handler may call it.
func (f *fetchOp) parkLocked() {
	f.parked = true
	pipelined := f.conn.park(f.slot, f)
	f.cannotWait = f.conn.draining.Load() || !f.reserveDelayMemory(pipelined)
}

// batchesChecksLocked reports whether this fetch checks for enough data on a timer instead of after every append,
// which would be too expensive with many partitions. See batchCheckThreshold.
func (f *fetchOp) batchesChecksLocked() bool {
	return len(f.parts) > batchCheckThreshold && (f.minBytes > 1 || f.needsMemory)
}

// registerAllLocked re-registers the partition waiters that have fired. It does nothing unless f.checkPending is set,
// and clears that flag unless the fetch needs another completion check.
func (f *fetchOp) registerAllLocked() {
	if !f.checkPending {
		return
	}
	f.checkPending = false
	for i := range f.parts {
		if f.registerLocked(&f.parts[i]) {
			f.checkPending = true
		}
	}
}

// claimLocked reports whether the caller must now send the response. It returns true at most once: when the fetch has
// enough data or an error, or when final is set because it cannot wait any longer. It also acquires the response
// memory. If there is none, the fetch keeps waiting or, with final, returns no records.
func (f *fetchOp) claimLocked(final bool) bool {
	if f.claimed {
		return false
	}
	available, limit, ready := 0, 0, final || f.topError != nil || len(f.parts) == 0
	for i := range f.parts {
		p := &f.parts[i]
		switch {
		case p.err != nil || p.diverges || p.redirected:
			ready = true
		case available < f.maxBytes:
			available += p.available()
			limit += max(p.maxBytes, 1)
		}
	}
	available = min(available, f.maxBytes)
	// Cap min_bytes at the most that the request allows the response to contain.
	if !ready && available < min(f.minBytes, f.maxBytes, limit) {
		return false
	}
	f.needsMemory = false
	if available > 0 {
		f.charge = acquireUpTo(f.accounts.responses, int64(available), minResponseGrant)
		if f.charge == 0 && !final {
			f.needsMemory = true
			return false
		}
	}
	f.claimed = true
	return true
}

// available estimates the bytes that p could return now. It returns at least 1 if there are any records.
func (p *fetchPart) available() int {
	if tiered, err := p.download(); err != nil {
		return 0
	} else if tiered {
		return max(p.maxBytes, 1) // more than a read may return, but waiting would add nothing to it
	}
	if n := p.shard.Available(p.offset, max(p.maxBytes, 1)); n > 0 {
		return n
	}
	if p.offset < p.end(p.shard.Bounds()) {
		return 1
	}
	return 0
}

// watchLocked registers p to wake the fetch when its next record is committed. It returns true if it claimed the
// fetch instead, in which case the caller must respond.
func (f *fetchOp) watchLocked(p *fetchPart) bool {
	for f.registerLocked(p) {
		if f.claimLocked(false) {
			f.cancelWaitsLocked()
			return true
		}
	}
	return false
}

// registerLocked registers p's waiter with its shard. It returns true if the fetch needs another completion check,
// because the high watermark advanced or leadership was lost.
func (f *fetchOp) registerLocked(p *fetchPart) (needsCheck bool) {
	if p.err != nil || p.diverges || p.redirected || p.waiting {
		return false
	}
	before := p.end(p.bounds)
	p.bounds = p.shard.Bounds()
	if waiting, needsCheck := f.awaitDownloadLocked(p); waiting || needsCheck {
		return needsCheck
	}
	p.waiter.Until = max(p.end(p.bounds), p.offset) + 1
	f.refs.Add(1)
	waiting, err := p.shard.Wait(&p.waiter)
	if waiting {
		p.waiting = true
		return p.end(p.bounds) > before
	}
	f.refs.Add(-1)
	p.err = err
	return true
}

// armTimerLocked sets the timer for the deadline, the next memory retry or the next batched check, whichever is
// first.
func (f *fetchOp) armTimerLocked() {
	d := time.Until(f.deadline)
	if f.needsMemory {
		d = min(d, memoryRetryInterval)
	}
	if f.checkPending {
		d = min(d, max(batchCheckDelay, batchCheckBackoff*f.checkDuration))
	}
	if f.timer != nil && f.timer.Stop() {
		f.refs.Add(-1)
	}
	f.refs.Add(1)
	if f.timer == nil {
		f.timer = time.AfterFunc(d, f.onTimer)
	} else {
		f.timer.Reset(d)
	}
}

// onWake is called when the high watermark of partition i reaches the awaited offset, or with an error if it never
// will.
func (f *fetchOp) onWake(i int, err error) {
	f.mu.Lock()
	p := &f.parts[i]
	claimed := false
	if p.waiting {
		p.waiting, p.stopDownloadWait = false, nil
		p.err = err
		if f.batchesChecksLocked() {
			if !f.checkPending {
				f.checkPending = true
				f.armTimerLocked()
			}
		} else if claimed = f.claimLocked(false); claimed {
			f.cancelWaitsLocked()
		} else if claimed = f.watchLocked(p); !claimed && f.needsMemory && !f.claimed {
			f.armTimerLocked()
		}
	}
	f.mu.Unlock()
	if claimed {
		f.srv.wakes.respond(f)
	}
	f.release()
}

// onTimer runs a completion check and then either responds or rearms the timer.
func (f *fetchOp) onTimer() {
	f.mu.Lock()
	now := time.Now()
	claimed := f.claimLocked(!now.Before(f.deadline))
	switch {
	case claimed:
		f.cancelWaitsLocked()
	case !f.claimed:
		f.registerAllLocked()
		f.checkDuration = time.Since(now)
		f.armTimerLocked()
	}
	f.mu.Unlock()
	if claimed {
		f.respondOrHold()
	}
	f.release()
}

// cancelWaitsLocked cancels all waiters and the timer.
func (f *fetchOp) cancelWaitsLocked() {
	for i := range f.parts {
		p := &f.parts[i]
		if !p.waiting {
			continue
		}
		p.waiting = false
		if p.cancelWait() {
			f.refs.Add(-1)
		}
	}
	if f.timer != nil && f.timer.Stop() {
		f.refs.Add(-1)
	}
}

func (f *fetchOp) retain() { f.refs.Add(1) }

// forceComplete implements delayedRequest.
func (f *fetchOp) forceComplete() {
	f.mu.Lock()
	f.cannotWait = true
	claimed := f.claimLocked(true)
	if claimed {
		f.cancelWaitsLocked()
	}
	f.mu.Unlock()
	if claimed {
		f.respondOrHold()
	}
}

// abandon implements delayedRequest.
func (f *fetchOp) abandon() {
	f.mu.Lock()
	claimed := !f.claimed
	if claimed {
		f.claimed = true
		f.cancelWaitsLocked()
	}
	conn, slot := f.conn, f.slot
	f.mu.Unlock()
	if claimed {
		conn.complete(slot, nil)
		f.release()
	}
}

// wakeDispatcher chooses the goroutine that responds to a woken fetch. Normally the goroutine that advanced the high
// watermark responds inline, which avoids a context switch. In a burst of wake-ups, all but the first few run on new
// goroutines, so that many consumers do not slow a producer.
type wakeDispatcher struct {
	started  time.Time
	last     atomic.Int64 // when the last inline response finished, in nanoseconds since started
	burstLen atomic.Int32 // number of wake-ups in the current burst
}

// Wake-ups less than burstGap apart form a burst. The first maxInlineBurst of them respond inline.
const (
	burstGap       = 10 * time.Microsecond
	maxInlineBurst = 4
)

// respond calls f.respondOrHold, either inline or on a new goroutine.
func (w *wakeDispatcher) respond(f *fetchOp) {
	if int64(time.Since(w.started))-w.last.Load() > int64(burstGap) {
		w.burstLen.Store(0)
	} else if w.burstLen.Add(1) >= maxInlineBurst && !f.conn.closed.Load() {
		f.srv.wg.Go(func() { f.respondOrHold() })
		return
	}
	f.respondOrHold()
	w.last.Store(int64(time.Since(w.started)))
}
