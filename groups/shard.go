package groups

import (
	"context"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/errcode"
)

// shardState is the lifecycle state of a coordinator shard.
type shardState uint8

const (
	shardNotLeader shardState = iota // this node is not the leader
	shardLoading                     // replaying the log
	shardReady                       // serving requests
	shardFailed                      // waiting until retryAt to load again
	shardDraining                    // closing; waiting for pending writes
	shardClosed
)

// stateErrors maps each shard state to the error that requests get in that state.
var stateErrors = [...]error{
	shardNotLeader: ErrNotCoordinator,
	shardLoading:   ErrLoading,
	shardReady:     nil,
	shardFailed:    ErrNotAvailable,
	shardDraining:  ErrNotCoordinator,
	shardClosed:    ErrNotCoordinator,
}

// shard coordinates the groups stored in one partition of the groups topic. Its offsets reflect only committed
// records. Its group state machines run ahead of the log, so the shard is reloaded if a write may have been lost.
type shard struct {
	c     *Coordinator
	index int32

	mu         sync.Mutex
	state      shardState
	term       uint64     // incremented on each unload, to invalidate loads and writes in progress
	leadership leadership // from the latest applied metadata
	log        Shard      // set while ready or draining

	groups    map[string]*groupEntry // by encoded key
	topics    topicTable
	deadlines deadline.Queue[groupEntry] // groups with a pending timeout
	timer     *time.Timer                // shared by all timeouts; nil until first used
	timerAt   time.Time                  // when timer fires; zero if it is stopped

	writer
	loadAfterAppend bool          // start loading when the append in progress returns
	retryAt         time.Time     // when to retry a failed load
	failures        int           // load and write failures since the last successful write
	idle            chan struct{} // created by awaitIdle; closed when no writes are pending

	key, value []byte // scratch buffers for encoding
}

// groupEntry holds a group's state machine, its committed offsets and the shard's bookkeeping for it.
type groupEntry struct {
	key            Key
	id             string // the encoded key
	g              *group
	offsets        map[offsetKey]offset // committed offsets
	hasRecord      bool                 // a group record has been written or queued
	pendingChanges int                  // offset changes queued or in flight
	removed        bool                 // no longer in shard.groups
	chargedBytes   int                  // bytes charged to Coordinator.memory

	timeout deadline.Entry[groupEntry] // in shard.deadlines
}

// idle reports whether the group has no members, pending member IDs or pending writes of its record.
func (e *groupEntry) idle() bool {
	g := e.g
	return g.state == stateEmpty && len(g.byID) == 0 && len(g.pending) == 0 && len(g.writes) == 0
}

// outbox collects the callbacks to run after the shard's lock is released.
type outbox struct {
	fx    effects
	calls []func()
}

// send runs the collected callbacks. The caller must not hold the shard's lock.
func (o *outbox) send() {
	for i := range o.fx.responses {
		r := &o.fx.responses[i]
		if r.joinDone != nil {
			r.joinDone(r.join)
		}
		if r.syncDone != nil {
			r.syncDone(r.sync)
		}
	}
	for _, call := range o.calls {
		call()
	}
}

// checkReadyLocked returns an error unless the shard can serve requests.
func (s *shard) checkReadyLocked() error { return stateErrors[s.state] }

// findLocked returns the group for k, or nil. It does not allocate.
func (s *shard) findLocked(k Key) *groupEntry {
	s.key = appendGroupID(s.key[:0], k)
	return s.groups[string(s.key)]
}

// getOrCreateLocked returns the group for k, creating it if necessary. It returns ErrTooManyGroups at the group
// limit.
func (s *shard) getOrCreateLocked(k Key) (*groupEntry, error) {
	if e := s.findLocked(k); e != nil {
		return e, nil
	}
	if s.c.groups.Load() >= int64(s.c.opts.MaxGroups) {
		return nil, ErrTooManyGroups
	}
	e := &groupEntry{key: k, id: string(s.key), g: newGroup(k, &s.c.limits)}
	s.addLocked(e)
	return e, nil
}

func (s *shard) addLocked(e *groupEntry) {
	s.groups[e.id] = e
	s.c.groups.Add(1)
}

// removeLocked removes a group from memory. Its queued writes still proceed.
func (s *shard) removeLocked(e *groupEntry) {
	if e.removed {
		return
	}
	e.removed = true
	delete(s.groups, e.id)
	s.c.groups.Add(-1)
	s.topics.subtract(e.offsets)
	s.deadlines.Remove(&e.timeout)
	s.setMemoryUsageLocked(e, 0)
}

// setMemoryUsageLocked updates the bytes that e has charged to the coordinator's memory budget.
func (s *shard) setMemoryUsageLocked(e *groupEntry, bytes int) {
	if bytes != e.chargedBytes {
		s.c.memory.Charge(int64(bytes - e.chargedBytes))
		e.chargedBytes = bytes
	}
}

// applyEffectsLocked follows a step of e's state machine. It queues any requested write, updates the group's memory
// usage and deadline, and removes the group if it has no state left.
func (s *shard) applyEffectsLocked(e *groupEntry, fx *effects) {
	if e.removed {
		return
	}
	if fx.persist {
		fx.persist = false
		s.queueGroupLocked(e)
	}
	s.setMemoryUsageLocked(e, e.g.bytes)
	if !e.hasRecord && e.pendingChanges == 0 && len(e.offsets) == 0 && e.idle() {
		s.removeLocked(e)
		return
	}
	if at, ok := e.g.deadline(); ok {
		s.deadlines.Set(e, &e.timeout, at)
	} else {
		s.deadlines.Remove(&e.timeout)
	}
}

// resetTimerLocked sets the timer to the shard's earliest deadline, or stops it if there is none.
func (s *shard) resetTimerLocked() {
	next := earlier(s.nextDeadline(), s.deadlines.Next())
	if s.state == shardFailed {
		next = earlier(next, s.retryAt)
	}
	switch {
	case next.IsZero():
		if s.timer != nil {
			s.timer.Stop()
		}
		s.timerAt = time.Time{}
		return
	case !s.timerAt.IsZero() && !next.Before(s.timerAt):
		return // the timer already fires early enough
	}
	s.timerAt = next
	// The minimum delay prevents a busy loop if the clock does not advance.
	d := max(next.Sub(s.c.now()), minTimerDelay)
	if s.timer == nil {
		s.timer = time.AfterFunc(d, s.onTimer)
		return
	}
	s.timer.Reset(d)
}

const minTimerDelay = time.Millisecond

// earlier returns the earlier of a and b, ignoring a zero time.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// onTimer handles load retries, group timeouts and write timeouts.
func (s *shard) onTimer() {
	var out outbox
	s.mu.Lock()
	if s.state == shardClosed {
		s.mu.Unlock()
		return
	}
	s.c.wg.Add(1)
	defer s.c.wg.Done()
	now := s.c.now()
	s.timerAt = time.Time{}
	if s.state == shardFailed && !now.Before(s.retryAt) {
		s.state = shardLoading
		if s.appending {
			s.loadAfterAppend = true
		} else {
			s.startLoadLocked()
		}
	}
	var expired []*groupEntry // collect first, so that each group is handled only once
	for e := s.deadlines.PopExpired(now); e != nil; e = s.deadlines.PopExpired(now) {
		expired = append(expired, e)
	}
	for _, e := range expired {
		e.g.expire(now, &out.fx)
		s.applyEffectsLocked(e, &out.fx)
	}
	s.expireWaitersLocked(now, &out)
	s.resetTimerLocked()
	s.mu.Unlock()
	out.send()
	s.flush()
}

// leadershipChanged reloads or unloads the shard if its leader or leader epoch has changed.
func (s *shard) leadershipChanged(to leadership) {
	var out outbox
	s.mu.Lock()
	if s.leadership != to && s.state != shardClosed && s.state != shardDraining {
		s.leadership, s.failures = to, 0
		s.reloadLocked(ErrNotCoordinator, &out)
	}
	s.mu.Unlock()
	out.send()
}

// reloadLocked discards the shard's state, fails pending requests with cause, and schedules a new load.
func (s *shard) reloadLocked(cause error, out *outbox) {
	s.unloadLocked(cause, out)
	s.state = shardLoading
	if s.failures > 1 {
		// Back off after repeated failures.
		s.state, s.retryAt = shardFailed, s.c.now().Add(loadBackoff(s.failures))
		s.resetTimerLocked()
		return
	}
	if s.appending {
		s.loadAfterAppend = true // the load must see the batch being appended
		return
	}
	s.startLoadLocked()
}

// unloadLocked discards the shard's state, fails pending requests with cause, and starts a new term.
func (s *shard) unloadLocked(cause error, out *outbox) {
	s.term++
	s.writer.abort(cause, out)
	for _, e := range s.groups {
		e.removed = true
		s.setMemoryUsageLocked(e, 0)
		e.g.abort(cause, &out.fx)
	}
	out.fx.persist = false
	s.c.groups.Add(int64(-len(s.groups)))
	s.groups, s.deadlines, s.topics, s.log = nil, deadline.Queue[groupEntry]{}, topicTable{}, nil
	s.resetTimerLocked()
}

// drain stops accepting requests and fails pending joins and syncs. Pending writes continue.
func (s *shard) drain() {
	var out outbox
	s.mu.Lock()
	if s.state == shardReady {
		s.state = shardDraining
		for _, e := range s.groups {
			e.g.abort(ErrNotCoordinator, &out.fx)
			s.deadlines.Remove(&e.timeout)
		}
	} else {
		s.unloadLocked(ErrNotCoordinator, &out)
		s.state = shardClosed
	}
	s.mu.Unlock()
	out.send()
}

// awaitIdle waits until no writes are pending or ctx is done.
func (s *shard) awaitIdle(ctx context.Context) {
	s.mu.Lock()
	if !s.writing && len(s.queue) == 0 || s.state == shardClosed {
		s.mu.Unlock()
		return
	}
	if s.idle == nil {
		s.idle = make(chan struct{})
	}
	idle := s.idle
	s.mu.Unlock()
	select {
	case <-idle:
	case <-ctx.Done():
	}
}

func (s *shard) signalIdleLocked() {
	if s.idle != nil {
		close(s.idle)
		s.idle = nil
	}
}

// close unloads the shard and stops its timer. The shard starts no goroutines afterwards.
func (s *shard) close() {
	var out outbox
	s.mu.Lock()
	if s.state != shardClosed {
		s.unloadLocked(ErrNotCoordinator, &out)
		s.state = shardClosed
	}
	if s.timer != nil {
		s.timer.Stop()
	}
	s.mu.Unlock()
	out.send()
}

// clientError maps a log write error to the coordinator error that the client receives.
func clientError(err error) error {
	switch errcode.Of(err) {
	case errcode.OK:
		return nil
	case errcode.RecordListTooLarge, errcode.BatchTooLarge:
		return ErrTooLarge
	case errcode.NotLeader, errcode.NoLeader, errcode.LeadershipLost, errcode.UnknownShard, errcode.NotCoordinator:
		return ErrNotCoordinator
	case errcode.CoordinatorLoading:
		return ErrLoading
	default:
		return ErrNotAvailable
	}
}
