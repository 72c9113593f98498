package groups

import (
	"fmt"
	"maps"
	"time"
)

// checkInvariants describes the first invariant that g violates, or returns "".
func checkInvariants(g *group, now time.Time) string {
	waiting, unsynced, static, bytes := 0, 0, 0, 0
	supported := map[string]int{}
	for id, m := range g.byID {
		bytes += m.cost()
		if m.joinDone != nil {
			waiting++
		}
		if m.mustSync {
			unsynced++
		}
		if m.instance != "" {
			static++
			if g.byInstance[m.instance] != m {
				return fmt.Sprintf("static member %s is not indexed by its instance id", id)
			}
		}
		for _, p := range m.protocols {
			supported[p.Name]++
		}
		switch {
		case m.id != id || m.session.memberID != id:
			return fmt.Sprintf("member %s is indexed as %s, and its session as %s", m.id, id, m.session.memberID)
		case g.pending[id] != nil:
			return fmt.Sprintf("member %s is also pending", id)
		case !m.isWaiting() && !m.session.timeout.Queued():
			return fmt.Sprintf("member %s has neither a session nor a pending request", id)
		case m.isNew && !m.session.timeout.Queued():
			return fmt.Sprintf("new member %s has no join timeout", id)
		case m.joinDone != nil && g.state != statePreparing && (g.state != stateStable || len(g.writes) == 0):
			return fmt.Sprintf("member %s has a join that can never complete", id)
		case m.syncDone != nil && g.state != stateCompleting:
			return fmt.Sprintf("member %s has a sync that can never complete", id)
		}
	}
	for id, s := range g.pending {
		bytes += pendingCost + len(id)
		if s.memberID != id || !s.timeout.Queued() {
			return fmt.Sprintf("pending id %s has no session", id)
		}
	}
	if !maps.Equal(supported, g.supported) {
		return fmt.Sprintf("protocols are %v, counted %v", supported, g.supported)
	}
	if w, o, s, b := g.awaitingJoin, g.unsynced, len(g.byInstance), g.bytes; w != waiting || o != unsynced ||
		s != static || b != bytes {
		return fmt.Sprintf("actual/recorded counts: awaiting join %d/%d, unsynced %d/%d, static %d/%d, bytes %d/%d",
			waiting, w, unsynced, o, static, s, bytes, b)
	}
	return checkStateInvariants(g, now)
}

// checkStateInvariants is the part of checkInvariants that covers the group's state and deadlines.
func checkStateInvariants(g *group, now time.Time) string {
	switch g.state {
	case stateEmpty, stateDead:
		if len(g.byID) > 0 || g.leader != "" || g.protocol != "" {
			return "an empty group has members, a leader or a protocol"
		}
	case statePreparing:
		if g.joinDeadline.IsZero() {
			return "join phase has no deadline"
		}
	case stateCompleting, stateStable:
		if g.byID[g.leader] == nil {
			return fmt.Sprintf("leader %q is not a member", g.leader)
		}
		if g.supported[g.protocol] != len(g.byID) {
			return fmt.Sprintf("protocol %q is not supported by all members", g.protocol)
		}
	}
	switch {
	case g.state != statePreparing && !g.joinDeadline.IsZero():
		return "a join deadline outside the join phase"
	case (g.unsynced > 0) != !g.syncDeadline.IsZero():
		return "sync deadline does not match the unsynced count"
	case g.assigning && g.state != stateCompleting:
		return "assigning outside CompletingRebalance"
	case g.state == stateCompleting && !g.assigning && g.unsynced == 0:
		return "all members have synced but no assignments are being written"
	case g.limits.maxBytes > 0 && g.bytes > g.limits.maxBytes:
		return fmt.Sprintf("%d bytes exceeds the memory limit", g.bytes)
	}
	for s := range g.sessions.All() {
		if m := g.byID[s.memberID]; (m == nil || m.session != s) && g.pending[s.memberID] != s {
			return fmt.Sprintf("session of unknown member %s", s.memberID)
		}
	}
	if at, ok := g.deadline(); ok && at.Before(now) {
		return fmt.Sprintf("deadline passed %v ago", now.Sub(at))
	}
	return ""
}
