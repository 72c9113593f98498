package streams

import (
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
)

// A member learns of a change only through its next heartbeat. That request cannot be held until there is news, because
// commits share its connection. Members are therefore asked for quick heartbeats while the group changes.
const (
	quickInterval = 100 * time.Millisecond
	quickPeriod   = 2 * time.Second // after the group's epoch or an assignment has changed
	// missingSourceInterval is Kafka's interval. A client gives up after two intervals without its source topics.
	missingSourceInterval = 5 * time.Second
)

// A live client reconnects at once, whereas the connections of a process that has died are closed by its kernel.
const (
	reconnectIntervals = 3
	minReconnectTime   = 3 * time.Second
)

// Disconnected is the reason for the removal of a member whose connection was closed.
const Disconnected = "it closed its connection, and did not reconnect"

var errPredecessor = errcode.New(errcode.CoordinatorLoading,
	"the member with this instance id is disconnected, and is replaced unless it returns")

// interval returns the time until a member's next heartbeat.
func (g *Group) interval(env *Env, l *layout) time.Duration {
	switch {
	case l.problem.Code == MissingSource:
		return max(env.HeartbeatInterval, missingSourceInterval)
	case env.Now.Before(g.quickEnd), env.Now.Before(g.delayEnd):
		return min(env.HeartbeatInterval, quickInterval)
	}
	return env.HeartbeatInterval
}

// Disconnect notes that a client has closed a connection. If that carried the member's latest heartbeat, the member
// counts as dead unless it sends another soon. It is then removed or, if it is static, can be replaced.
func (g *Group) Disconnect(env *Env, id string, connection uint64) {
	m := g.members.Get(id)
	if m == nil || m.connection != connection {
		return
	}
	m.lostAt = env.Now.Add(max(reconnectIntervals*env.HeartbeatInterval, minReconnectTime))
	if m.InstanceID == "" { // a static member is meant to keep its tasks through a restart
		g.members.Shorten(m, m.lostAt)
	}
}

// awaitPredecessors postpones the next assignment if a new member's process has disconnected members, until the last
// of them is removed or returns. The process has probably restarted. An assignment that counted both its old and its
// new members would give the new ones tasks of other processes, and each side would then restore the other's state.
func (g *Group) awaitPredecessors(process string) {
	if g.awaited != nil { // a process that keeps crashing must not extend the wait
		return
	}
	for m := range g.members.All() {
		expiresSoon := m.InstanceID == "" && !m.lostAt.IsZero()
		if expiresSoon && m.ProcessID == process && (g.awaited == nil || m.lostAt.After(g.awaited.lostAt)) {
			g.awaited = m
		}
	}
}

// stopAwaiting is called when m sends a heartbeat or is removed.
func (g *Group) stopAwaiting(m *Member) {
	if g.awaited == m {
		g.awaited = nil
	}
}

// checkReplaceable returns an error unless another process may take over from a static member that has not left.
func (m *Member) checkReplaceable(now time.Time) error {
	switch {
	case m.connection == 0:
		// It has sent this coordinator no heartbeat. It may have died, so its next heartbeat or its session decides.
		return errPredecessor
	case m.lostAt.IsZero():
		return roster.ErrUnreleased
	case now.Before(m.lostAt):
		return errPredecessor // clients retry this error, whereas the other is fatal
	}
	return nil
}

// Deadline returns when Expire is next due, or the zero time.
func (g *Group) Deadline() time.Time { return g.members.Deadline() }

// Expire removes the members whose session or rebalance timeout has passed, and describes them.
func (g *Group) Expire(now time.Time) (evictions []roster.Event) {
	for m, reason := range g.members.Expired(now) {
		if m.InstanceID == "" && !m.lostAt.IsZero() && !now.Before(m.lostAt) {
			reason = Disconnected
		}
		evictions = append(evictions, m.Event(reason))
		g.remove(now, m, roster.MemberTimedOut)
	}
	return evictions
}
