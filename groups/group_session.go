package groups

import (
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/deadline"
)

// session tracks the session timeout of a member or a pending member ID.
type session struct {
	memberID string
	timeout  deadline.Entry[session] // in group.sessions
}

// renewSession restarts m's session timeout. It does nothing while m is waiting for a response, since sending the
// response restarts it.
func (g *group) renewSession(m *member, now time.Time) {
	if !m.isWaiting() {
		g.sessions.Set(m.session, &m.session.timeout, now.Add(m.sessionTimeout))
	}
}

// deadline returns when expire should next be called, or false if the group has no timeouts. The time may be early
// but is never late.
func (g *group) deadline() (time.Time, bool) {
	at := earlier(g.sessions.Next(), earlier(g.joinDeadline, g.syncDeadline))
	return at, !at.IsZero()
}

// expire handles the session, join and sync deadlines that have passed.
func (g *group) expire(now time.Time, fx *effects) {
	g.expireSessions(now, fx)
	if !g.joinDeadline.IsZero() && !now.Before(g.joinDeadline) {
		g.onJoinDeadline(now, fx)
	}
	if !g.syncDeadline.IsZero() && !now.Before(g.syncDeadline) {
		for _, m := range g.sortedMembers() {
			if m.mustSync {
				g.evict(m, roster.RebalanceTimedOut, fx)
			}
		}
		g.rebalance(now, roster.Event{Reason: roster.MemberTimedOut}, fx)
	}
}

// expireSessions removes all members and pending IDs whose session has expired, and then advances the rebalance once.
func (g *group) expireSessions(now time.Time, fx *effects) {
	removed, removedPending := false, false
	for s := g.sessions.PopExpired(now); s != nil; s = g.sessions.PopExpired(now) {
		if g.pending[s.memberID] == s {
			g.dropPending(s.memberID)
			removedPending = true
			continue
		}
		m := g.byID[s.memberID]
		if m == nil || m.isWaiting() && !m.isNew {
			continue // the response will restart its session
		}
		g.evict(m, roster.SessionTimedOut, fx)
		removed = true
	}
	switch {
	case removed:
		g.rebalance(now, roster.Event{Reason: roster.MemberTimedOut}, fx)
	case removedPending:
		g.maybeCompleteJoin(now, fx)
	}
}

// evict removes a member that has timed out.
func (g *group) evict(m *member, reason string, fx *effects) {
	fx.evictions = append(fx.evictions, m.event(reason))
	g.remove(m, fx)
}

// earlier returns the earlier of a and b, ignoring a zero time.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
