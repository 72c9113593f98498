package kafkaproto

import (
	"cmp"
	"time"

	"github.com/felixlog/felix/internal/errcode"
)

// A fetch is held if it has been claimed and read, but its client must not get the empty result. It then gives up the
// claim and reads again on a timer. A timer covers every cause alike: a quota, a download from the object store, a lack
// of response memory, or a record that arrived during the read. A held fetch has no records and no response memory.
//
// If a response lists a partition below its end with neither records nor an error, brod assumes a gap and skips an
// offset. Its fetch is therefore held, even beyond max_wait_ms, and gets REQUEST_TIMED_OUT if it cannot wait longer.
// No immediate response is safe: brod:fetch crashes if the partition is omitted and returns any error to its caller,
// and brod:fold stops early if the reported end is lowered. Other clients keep the empty response, because they may
// have other partitions to fetch, and most of them do not accept this error.

// Between reads, a held fetch pauses for its age divided by holdPauseDivisor, within these limits.
const (
	minHoldPause     = time.Millisecond
	maxHoldPause     = 100 * time.Millisecond
	holdPauseDivisor = 8
)

// maxQuotaPause limits the pause of a throttled fetch, so that it notices a raised quota.
const maxQuotaPause = time.Second

var errFetchTimedOut = errcode.New(errcode.FetchTimedOut, "the records could not be read in time")

// looksLikeGap reports whether the response would make brod skip an offset. A real gap has a batch from fillGap.
func (f *fetchOp) looksLikeGap() bool {
	if f.library != brod {
		return false
	}
	p := &f.parts[0]
	return p.err == nil && p.bytes == 0 && p.offset < p.end(p.bounds)
}

// hold gives up the claim on a fetch that has read nothing, and sets its timer to read again. It returns false if the
// fetch cannot wait, or has waited for maxFetchWait. After true, another goroutine may already have claimed it.
func (f *fetchOp) hold() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.parked { // only the handler can claim a fetch that is not parked, so this is its goroutine
		f.parkLocked()
	}
	age := time.Since(f.started)
	// A connection that has closed since the claim could not abandon the fetch, and will not try again.
	if f.cannotWait || age >= maxFetchWait || f.conn.closed.Load() {
		return false
	}
	// With a longer pause than the throttle time, other consumers would use up a shared quota first.
	pause := cmp.Or(min(f.throttle, maxQuotaPause), min(max(age/holdPauseDivisor, minHoldPause), maxHoldPause))
	f.deadline = f.started.Add(min(age+pause, maxFetchWait))
	f.accounts.responses.Release(f.charge) // for records that were read and then dropped
	clear(f.chunks)
	f.chunks, f.charge, f.throttle, f.claimed = f.chunks[:0], 0, 0, false
	f.armTimerLocked()
	return true
}
