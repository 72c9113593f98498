package groups

import (
	"cmp"
	"time"

	"github.com/felixlog/felix/groups/roster"
)

// fallbackRebalanceTimeout applies if no member has a positive rebalance timeout, so that members have time to respond.
const fallbackRebalanceTimeout = time.Second

// rebalance reacts to a membership change. It starts a join phase, or checks whether the current one can complete.
func (g *group) rebalance(now time.Time, cause roster.Event, fx *effects) {
	if g.state == statePreparing {
		g.maybeCompleteJoin(now, fx)
		return
	}
	g.prepareRebalance(now, cause, fx)
}

// prepareRebalance starts a join phase. Pending syncs fail, so that those members rejoin.
func (g *group) prepareRebalance(now time.Time, cause roster.Event, fx *effects) {
	fx.rebalance = cause
	if g.state == stateCompleting {
		g.failSyncs(now, ErrRebalanceInProgress, fx)
	}
	if g.unsynced > 0 {
		for _, m := range g.byID {
			m.mustSync = false
		}
	}
	g.unsynced, g.syncDeadline = 0, time.Time{}
	g.inInitialDelay, g.newMemberAdded = g.state == stateEmpty, false
	g.transitionTo(statePreparing, now)
	timeout := g.rebalanceTimeout()
	if delay := g.limits.initialRebalanceDelay; g.inInitialDelay && delay > 0 {
		// A new group's members tend to start one after another. Waiting avoids a rebalance for each.
		g.joinDeadline, g.initialDelayLimit = now.Add(delay), now.Add(max(timeout, delay))
		return
	}
	g.inInitialDelay = false
	g.joinDeadline = now.Add(timeout)
	g.maybeCompleteJoin(now, fx)
}

// maybeCompleteJoin ends the join phase if all members have joined and the initial delay is not running.
func (g *group) maybeCompleteJoin(now time.Time, fx *effects) {
	if g.state == statePreparing && !g.inInitialDelay && g.awaitingJoin == len(g.byID) && len(g.pending) == 0 {
		g.completeJoin(now, fx)
	}
}

// onJoinDeadline ends the join phase, or extends the initial delay if new members are still arriving.
func (g *group) onJoinDeadline(now time.Time, fx *effects) {
	if g.inInitialDelay && g.newMemberAdded && now.Before(g.initialDelayLimit) {
		g.newMemberAdded = false
		g.joinDeadline = now.Add(g.limits.initialRebalanceDelay)
		if g.joinDeadline.After(g.initialDelayLimit) {
			g.joinDeadline = g.initialDelayLimit
		}
		return
	}
	g.completeJoin(now, fx)
}

// completeJoin starts the next generation. It removes dynamic members that did not rejoin. Static members stay, with
// their previous metadata, until their session or the sync deadline expires.
func (g *group) completeJoin(now time.Time, fx *effects) {
	if g.awaitingJoin < len(g.byID) {
		for _, m := range g.sortedMembers() {
			if m.joinDone == nil && m.instance == "" {
				g.evict(m, roster.RebalanceTimedOut, fx)
			}
		}
	}
	if len(g.byID) == 0 {
		g.becomeEmpty(now, fx)
		return
	}
	if !g.electLeader() {
		// Only absent static members remain. A tiny timeout must not turn the wait for them into a busy loop.
		g.joinDeadline = now.Add(max(g.rebalanceTimeout(), fallbackRebalanceTimeout))
		return
	}
	g.generation++
	g.protocol = g.selectProtocol()
	g.joinDeadline, g.inInitialDelay, g.newMemberAdded = time.Time{}, false, false
	g.transitionTo(stateCompleting, now)
	g.syncDeadline = now.Add(g.rebalanceTimeout())
	for _, m := range g.sortedMembers() {
		if m.joinDone != nil {
			g.respondToJoin(m, g.joinResult(m), fx)
		}
		m.isNew, m.mustSync = false, true
		g.renewSession(m, now)
	}
	g.unsynced = len(g.byID)
}

// becomeEmpty starts a generation with no members and requests a write of it.
func (g *group) becomeEmpty(now time.Time, fx *effects) {
	g.generation++
	g.protocol, g.leader = "", ""
	g.joinDeadline, g.inInitialDelay, g.newMemberAdded = time.Time{}, false, false
	g.transitionTo(stateEmpty, now)
	g.persist(pendingWrite{kind: writeEmpty}, fx)
}

// electLeader keeps the leader if it has rejoined, and otherwise picks the oldest member that has. It returns false
// if no member has rejoined.
func (g *group) electLeader() bool {
	if m := g.byID[g.leader]; m != nil && m.joinDone != nil {
		return true
	}
	first := g.oldest(func(m *member) bool { return m.joinDone != nil })
	if first == nil {
		return false
	}
	g.leader = first.id
	return true
}

// selectProtocol returns the protocol with the most votes. Each member votes for its first choice among the protocols
// that all members support. The leader's preference breaks ties.
func (g *group) selectProtocol() string {
	votes := map[string]int{}
	for _, m := range g.byID {
		for i := range m.protocols {
			if name := m.protocols[i].Name; g.supported[name] == len(g.byID) {
				votes[name]++
				break
			}
		}
	}
	chosen := ""
	leader := g.byID[g.leader]
	if leader == nil {
		return chosen
	}
	for i := range leader.protocols {
		if name := leader.protocols[i].Name; votes[name] > votes[chosen] {
			chosen = name
		}
	}
	return chosen
}

// rebalanceTimeout returns the largest rebalance timeout of any member.
func (g *group) rebalanceTimeout() time.Duration {
	var longest time.Duration
	for _, m := range g.byID {
		longest = max(longest, m.rebalanceTimeout)
	}
	return cmp.Or(longest, fallbackRebalanceTimeout)
}
