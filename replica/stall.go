package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
)

// This file detects a leader that makes no progress although nothing has failed outright; see
// docs/design/self-healing.md. The consequences are ordinary handovers and lost connections, so a false alarm is safe.

// stallTimer measures for how long a value has not changed.
type stallTimer struct {
	value   ids.Offset
	elapsed ticks
}

// tick restarts the timer if value has changed. Otherwise it advances the timer up to limit, if waiting is true. It
// reports whether the timer advanced or restarted.
func (t *stallTimer) tick(value ids.Offset, waiting bool, limit ticks) (changed bool) {
	before := *t
	if value != t.value {
		*t = stallTimer{value: value}
	} else if waiting {
		t.elapsed = min(t.elapsed+1, limit)
	}
	return *t != before
}

// tickStalls advances a leader's stall timers, and reports whether that changed anything.
func (s *shard) tickStalls() (changed bool) {
	for _, l := range s.links {
		changed = l.tickDelivery() || changed
	}
	if s.phase == fencing {
		s.skipStalledSource()
	}
	return s.tickMove() || changed
}

// tickDelivery measures for how long a reachable, healthy follower has not received what was sent to it. A follower
// that is slow to sync does receive it, and a shard that waits for its turn on a busy connection has sent nothing. The
// timer survives a reconnection, because a connection that delivers nothing is closed after a few seconds.
func (l *link) tickDelivery() (changed bool) {
	s := l.shard
	var received ids.Offset
	probing := !l.heard && l.acked < l.sent
	waiting, complete := l.fetching || probing, l.heard && s.phase > fencing
	for k, r := range s.logs {
		p := &l.logs[k]
		received += p.state.End
		if s.phase == fencing {
			received += r.position.End // records travel toward the leader
		}
		waiting = waiting || len(p.inflight) > 0
		complete = complete && p.state.Position == r.position
	}
	// A follower that has every record waits for none, and one with a failing disk is no sign of a network fault.
	if complete || l.health >= DiskFailing {
		changed, l.delivery = l.delivery.elapsed > 0, stallTimer{value: received}
		return changed
	}
	return l.delivery.tick(received, waiting && l.peer.up.Load(), slowLinkTicks)
}

// undelivered reports whether the follower should have received what was sent to it.
//
// A follower acknowledges only whole messages, and one of 1 MiB takes longer than stallTicks on a slow link. If leaders
// gave way for that, each successor would truncate the records and fail in the same way. A connection that carries
// nothing at all is closed by the transport after about stallTicks, so the longer wait does not apply to that fault.
func (l *link) undelivered() bool {
	waited, now := l.delivery.elapsed, l.shard.m.now.Load()
	if waited < stallTicks {
		return false
	}
	reconnected := l.peer.connectedAt.Load() > now-int64(waited)
	return reconnected || waited >= slowLinkTicks || now >= l.peer.carriedAt.Load()
}

// carry records that bytes were pulled for the peer at the tick now. Concurrent calls may lose an update, which only
// shortens the estimate.
func (p *peer) carry(now int64, bytes int) {
	if bytes >= slowLinkBytes {
		start := max(now, p.carriedAt.Load())
		p.carriedAt.Store(min(start+int64(bytes/slowLinkBytes), now+int64(slowLinkTicks)))
	}
}

// skipStalledSource treats the follower with the furthest log as disconnected if its records do not arrive, and the
// fence is complete without it. The records that only it has are then not committed.
func (s *shard) skipStalledSource() {
	l, kind := s.source()
	if l == nil || l.delivery.elapsed < fetchStallTicks {
		return
	}
	// The fence proves nothing if a replica has silently lost records. That is possible if this process has just
	// started, and certain if the follower has committed records that all the others lack.
	committed := l.logs[kind].state.Commit
	elsewhere := func(o *link) bool { return o != l && o.heard && o.logs[kind].state.End >= committed }
	onlyCopy := committed > s.logs[kind].position.End && s.countFollowers(elsewhere) == 0
	if !s.compared || onlyCopy {
		return
	}
	// Committed records are still lost if another replica in the fence has just been rolled back unnoticed, and this
	// follower has their only copy without knowing that they are committed. Nothing distinguishes that from an
	// uncommitted tail, and waiting instead would let one broken link keep the shard offline.
	l.heard = false
	if ok, lossy := s.fenced(); !ok || lossy {
		l.heard = true
	}
}

// tickMove measures for how long a change of the replica set has neither taken a step nor copied records.
func (s *shard) tickMove() (changed bool) {
	before := s.lead.move
	// A move that waits for a throttle, or that an operator has paused, is not stalled.
	if len(s.assignment.Target()) == 0 || slices.ContainsFunc(s.links, (*link).throttled) {
		s.lead.move = stallTimer{}
		return before.elapsed > 0
	}
	progress := ids.Offset(s.epoch)
	for _, l := range s.links {
		// A learner that is in sync follows new writes, which does not bring the move closer to its end.
		for k := 0; k < LogsPerShard && !l.member && l.lag.lagging; k++ {
			progress += l.logs[k].match
		}
	}
	return s.lead.move.tick(progress, true, moveStallTicks)
}

// cutOff reports whether this leader cannot get records to its followers, and the fault is probably its own.
func (s *shard) cutOff() bool {
	if !s.rule.needsMajority() {
		// The leader could withdraw its followers and commit alone, but no later record would have a second copy. It
		// is to blame if most brokers cannot reach it.
		if s.countFollowers(func(l *link) bool { return l.peer.up.Load() }) > 0 {
			return false
		}
		// The controller also marks a stopping node as unreachable, which says nothing about its network.
		self, _ := s.m.image.Load().Node(s.self())
		return self.Live && self.Unreachable && !self.Stopping
	}
	// The followers in question must be able to commit without this node. That also leaves it without a majority.
	stalled := func(l *link) bool { return l.undelivered() && l.mayTakeOver() }
	return s.countFollowers(stalled) >= s.majority()
}

// mayTakeOver reports whether the follower can succeed a leader that is cut off from it. Only the metadata can show
// that it has, or can fetch, every committed record.
func (l *link) mayTakeOver() bool {
	return l.member && l.health == Healthy && !l.barredFromLeading() && !l.recorded.recovering && l.nodeAvailable()
}

func (m *Manager) anyPeerUp() bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, p := range m.peers {
		if p.up.Load() {
			return true
		}
	}
	return false
}

// The delay of a failback starts at minFailbackTicks and grows by failbackFactor with each fault after a
// failback. It starts again after maxFailbackTicks without a fault or delay.
const (
	minFailbackTicks ticks = 50
	maxFailbackTicks ticks = 9000
	failbackFactor         = 4
)

// failbackBackoff keeps the leadership from returning to a node whose fault may recur (exponential backoff).
type failbackBackoff struct {
	mu        sync.Mutex // a leaf lock
	length    ticks      // of the latest delay
	remaining ticks
	memory    ticks       // counts down from the end of the delay
	active    atomic.Bool // remaining > 0; read without mu
}

// DelayFailback records that this node is giving up leadership because of a fault that may recur. Once it is healthy,
// it declines for a while to lead merely because it is the preferred leader. It still takes over from a leader that
// fails or shuts down. DelayFailback acquires no shard's lock.
func (m *Manager) DelayFailback() {
	b := &m.failback
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.remaining > 0 {
		b.remaining = b.length // the same fault, or one that the current delay has kept from doing harm
		return
	}
	if b.memory == 0 {
		b.length = 0
	}
	b.length = min(max(failbackFactor*b.length, minFailbackTicks), maxFailbackTicks)
	b.remaining, b.memory = b.length, maxFailbackTicks
	b.active.Store(true)
	m.opts.Logger.Warn("delaying the return of leadership to this node",
		zap.Duration("delay", time.Duration(b.length)*TickInterval))
}

// FailbackDelay returns the remainder of the delay that DelayFailback started, or 0.
func (m *Manager) FailbackDelay() time.Duration {
	m.failback.mu.Lock()
	defer m.failback.mu.Unlock()
	return time.Duration(m.failback.remaining) * TickInterval
}

func (m *Manager) tickFailback() {
	b := &m.failback
	b.mu.Lock()
	expired := Health(m.health.Load()) == Healthy && b.remaining.countDown()
	if b.remaining == 0 {
		b.active.Store(false)
		b.memory.countDown()
	}
	b.mu.Unlock()
	if expired {
		m.updateAll((*shard).scheduleState)
	}
}
