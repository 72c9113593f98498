package delivery

import (
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/stall"
)

// subscriberStall decides when a subscriber with a full queue has stopped reading and loses its backlog.
var subscriberStall = stall.Policy{Window: 3 * time.Second, MinBytes: 1}

// stallCheckInterval is how often a subscription in the CatchingUp state is checked for a stall.
const stallCheckInterval = 250 * time.Millisecond

// backlog is the offset range that did not fit in a subscription's queue and must be read from the log.
type backlog struct {
	start, end ids.Offset
	records    int // number of events in the range

	timer    *time.Timer // runs checkStall; nil until the first overflow
	detector stall.Detector
	// clock is the detector's time. It advances by one interval per check instead of following the wall clock, so that
	// an overloaded or paused server does not mistake its own delay for a stalled client.
	clock time.Time
}

// startCatchUpLocked enters the CatchingUp state with the backlog [start, end) and begins checking for a stall.
func (s *Subscription) startCatchUpLocked(start, end ids.Offset) {
	s.state = CatchingUp
	s.backlog = backlog{start: start, end: end, records: int(end - start), timer: s.backlog.timer, clock: time.Unix(0, 0)}
	s.isStalledLocked() // starts the detector's first window
	if s.backlog.timer == nil {
		s.backlog.timer = time.AfterFunc(stallCheckInterval, s.checkStall)
	} else {
		s.backlog.timer.Reset(stallCheckInterval)
	}
}

// isStalledLocked polls the stall detector and reports whether the client has stopped reading.
func (s *Subscription) isStalledLocked() bool {
	return s.backlog.detector.Stalled(subscriberStall, s.backlog.clock, s.w.reservation.Progress.Load())
}

// checkStall is the timer callback that drops a stalled client's backlog. It removes a Lagged subscription from its
// hub.
func (s *Subscription) checkStall() {
	s.mu.Lock()
	if s.state == CatchingUp {
		s.checkStallLocked()
	}
	state, h := s.state, s.hub
	s.mu.Unlock()
	if state == Lagged {
		h.remove(s)
	}
}

// checkStallLocked drops the backlog if the client has stalled, and otherwise schedules the next check.
func (s *Subscription) checkStallLocked() {
	b := &s.backlog
	b.clock = b.clock.Add(stallCheckInterval)
	if !s.w.reservation.Transferring.Load() {
		b.detector.Reset()
	}
	if !s.isStalledLocked() {
		b.timer.Reset(stallCheckInterval)
		return
	}
	s.recordDropLocked(b.start, b.records)
	s.state = Stalled
	if s.NotifyLag {
		s.state = Lagged
	}
}

// catchUp writes the backlog from the log, starting at offset from, until it is empty or has been dropped.
func (s *Subscription) catchUp(from ids.Offset) (err error) {
	r, more := s.newReplayer(from), true
	r.beforeWrite = func(frames []*frame, next ids.Offset) (ok bool) {
		ok, more = s.claimBacklog(from, next, frames)
		from = next
		return ok
	}
	for more && err == nil {
		err = r.sendPage()
	}
	return err
}

// claimBacklog removes the range [from, next), which was read into frames, from the backlog. ok is false if the range
// was dropped in the meantime and must not be written. more reports whether any of this backlog remains.
func (s *Subscription) claimBacklog(from, next ids.Offset, frames []*frame) (ok, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := &s.backlog
	if s.state != CatchingUp || b.start != from { // a different start belongs to a later overflow
		return false, false
	}
	for _, f := range frames {
		s.m.metrics.enqueued.Add(float64(f.count))
		b.records -= int(max(min(f.end(), b.end)-f.base, 0))
	}
	b.start, s.replayEnd = next, next
	if next >= b.end {
		s.state = Live
	}
	return true, s.state == CatchingUp
}
