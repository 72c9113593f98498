package groups

import (
	"strings"
	"time"

	"github.com/felixlog/felix/groups/roster"
)

// join handles a JoinGroup request. newMemberID is used if the request has no member ID. The response for done is
// added to the effects of this step or a later one.
func (g *group) join(now time.Time, newMemberID string, r *JoinRequest, done func(*JoinResult), fx *effects) {
	replaced := g.staticMemberToReplace(r)
	existing := g.byID[r.MemberID]
	if existing == nil {
		existing = replaced
	}
	switch {
	case g.key.Group == "":
		fx.addJoinError(done, r.MemberID, ErrInvalidGroupID)
	case r.SessionTimeout < g.limits.minSession || r.SessionTimeout > g.limits.maxSession:
		fx.addJoinError(done, r.MemberID, ErrInvalidSessionTimeout)
	case g.state == stateDead:
		fx.addJoinError(done, r.MemberID, ErrNotAvailable)
	case !g.hasCapacityFor(existing, len(newMemberID), r):
		g.rejectMember(now, r.MemberID, existing, fx)
		fx.addJoinError(done, "", ErrGroupFull)
	case !g.supportsProtocols(r):
		fx.addJoinError(done, r.MemberID, ErrInconsistentProtocol)
	case replaced != nil:
		g.replaceStatic(now, replaced, newMemberID, r, done, fx)
	case r.MemberID == "" && r.InstanceID == "" && r.RequireMemberID:
		g.addPending(strings.Clone(newMemberID), now, r.SessionTimeout)
		fx.addJoinError(done, newMemberID, ErrMemberIDRequired)
	case r.MemberID == "":
		g.joinNew(now, newMemberID, r, done, fx)
	case r.InstanceID == "" && g.pending[r.MemberID] != nil:
		g.dropPending(r.MemberID)
		g.joinNew(now, r.MemberID, r, done, fx)
	default:
		m, err := g.member(r.MemberID, r.InstanceID)
		if err != nil {
			fx.addJoinError(done, r.MemberID, err)
			return
		}
		g.rejoin(now, m, r, done, fx)
	}
}

// staticMemberToReplace returns the static member that r replaces, or nil. A restarted static member joins with its
// instance ID and no member ID.
func (g *group) staticMemberToReplace(r *JoinRequest) *member {
	if r.MemberID != "" || r.InstanceID == "" {
		return nil
	}
	return g.byInstance[r.InstanceID]
}

// hasCapacityFor reports whether r fits within the group's size and memory limits. existing is the requesting member,
// or nil if it is new. idBytes is the length of the ID it may be assigned.
func (g *group) hasCapacityFor(existing *member, idBytes int, r *JoinRequest) bool {
	more := protocolsCost(r.Protocols) + max(idBytes, len(r.MemberID))
	if existing != nil {
		more -= protocolsCost(existing.protocols) + len(existing.id)
	} else {
		more += memberCost + len(r.InstanceID) + len(r.ClientID) + len(r.ClientHost)
	}
	if !g.fits(more) {
		return false
	}
	limit := g.limits.maxSize
	if limit <= 0 {
		return true
	}
	// Pending IDs count only against requests for a new ID. IDs that may never be used must not lock out a client
	// that already has one.
	taken := len(g.byID)
	if g.state == statePreparing {
		// Count only members that have rejoined. If the limit was lowered, the last to rejoin are rejected.
		taken = g.awaitingJoin
		if existing != nil && existing.joinDone != nil {
			return true
		}
	} else if existing != nil {
		return true
	}
	if r.MemberID == "" && existing == nil {
		taken += len(g.pending)
	}
	return taken < limit
}

// rejectMember removes a member or pending ID that did not fit in the group, so that the rebalance does not wait for
// it.
func (g *group) rejectMember(now time.Time, id string, existing *member, fx *effects) {
	switch {
	case existing != nil && g.state == statePreparing:
		g.remove(existing, fx)
		g.maybeCompleteJoin(now, fx)
	case g.pending[id] != nil:
		g.dropPending(id)
		g.maybeCompleteJoin(now, fx)
	}
}

// supportsProtocols reports whether r has the group's protocol type and at least one protocol that all members
// support.
func (g *group) supportsProtocols(r *JoinRequest) bool {
	if g.state == stateEmpty {
		return r.ProtocolType != "" && len(r.Protocols) > 0
	}
	if g.protocolType != r.ProtocolType {
		return false
	}
	for i := range r.Protocols {
		if g.supported[r.Protocols[i].Name] == len(g.byID) {
			return true
		}
	}
	return false
}

// joinNew adds a member and starts a rebalance. It copies r's strings, which may alias a request buffer.
func (g *group) joinNew(now time.Time, id string, r *JoinRequest, done func(*JoinResult), fx *effects) {
	if len(g.byID) == 0 {
		g.protocolType = strings.Clone(r.ProtocolType)
	}
	if g.state == statePreparing && g.inInitialDelay {
		g.newMemberAdded = true
	}
	id = strings.Clone(id)
	m := &member{
		id: id, instance: strings.Clone(r.InstanceID), clientID: strings.Clone(r.ClientID),
		clientHost:     strings.Clone(r.ClientHost),
		sessionTimeout: r.SessionTimeout, rebalanceTimeout: max(r.RebalanceTimeout, 0),
		protocols: copyProtocols(r.Protocols),
		isNew:     true, session: &session{memberID: id},
	}
	g.add(m)
	g.awaitJoin(m, done, fx)
	g.sessions.Set(m.session, &m.session.timeout, now.Add(newMemberJoinTimeout))
	g.rebalance(now, m.event(roster.MemberJoined), fx)
}

// rejoin handles a join from an existing member. It starts a rebalance if the member's protocols changed or it leads
// a stable group. Otherwise, outside the join phase, it repeats the current generation's response.
func (g *group) rejoin(now time.Time, m *member, r *JoinRequest, done func(*JoinResult), fx *effects) {
	same := m.sameProtocols(r.Protocols)
	if same && (g.state == stateCompleting || g.state == stateStable && g.leader != m.id) {
		g.renewSession(m, now)
		fx.addJoinResponse(done, g.joinResult(m))
		return
	}
	reason := "a member rejoined with another subscription, or after revoking partitions"
	if same {
		reason = "the leader asked for a new assignment"
	}
	g.update(m, r)
	g.awaitJoin(m, done, fx)
	g.rebalance(now, m.event(reason), fx)
}

// update copies the protocols and timeouts from r to m.
func (g *group) update(m *member, r *JoinRequest) {
	g.setProtocols(m, r.Protocols)
	m.sessionTimeout, m.rebalanceTimeout = r.SessionTimeout, max(r.RebalanceTimeout, 0)
}

// replaceStatic gives a restarted static member a new ID and fences the old one. If the group is stable and its
// selected protocol stays the same, the member keeps its assignment without a rebalance. Subscriptions are not
// compared, because many clients embed their generation in them.
func (g *group) replaceStatic(
	now time.Time, m *member, id string, r *JoinRequest, done func(*JoinResult), fx *effects,
) {
	leader := g.leader
	g.failJoin(m, m.id, ErrFencedInstance, fx)
	failSync(m, ErrFencedInstance, fx)
	g.rename(m, strings.Clone(id))
	m.isNew = false
	sameVote := m.sameProtocolNames(r.Protocols)
	g.update(m, r)
	g.awaitJoin(m, done, fx)
	if g.state == stateStable && (sameVote || g.selectProtocol() == g.protocol) {
		g.persist(pendingWrite{kind: writeMember, member: m.id, oldLeader: leader, canSkip: r.CanSkipAssignment}, fx)
		return
	}
	// This includes stateCompleting, where the leader knows only the old ID and would assign nothing to the new one.
	g.rebalance(now, m.event("a static member restarted"), fx)
}

// onMemberWritten responds to a restarted static member once the write of its new ID has finished. If a rebalance has
// started since, the rebalance responds instead.
func (g *group) onMemberWritten(now time.Time, w *pendingWrite, err error, fx *effects) {
	m := g.byID[w.member]
	if m == nil {
		return
	}
	if err == nil {
		m.storedID = m.id
	}
	if g.state != stateStable || w.generation != g.generation || m.joinDone == nil {
		return
	}
	if err != nil {
		// Restore the stored ID. The old process may still be using it, and a new coordinator would load it.
		g.failJoin(m, "", err, fx)
		if m.storedID != "" && m.storedID != m.id && g.byID[m.storedID] == nil {
			g.rename(m, m.storedID)
		}
		g.renewSession(m, now)
		return
	}
	res := g.joinResult(m)
	if w.canSkip {
		res.SkipAssignment = g.leader == m.id
	} else {
		// Older clients cannot skip assignment, so they must not learn that they are the leader.
		res.Leader, res.Members = w.oldLeader, nil
	}
	g.respondToJoin(m, res, fx)
	g.renewSession(m, now)
}

// joinResult builds m's join response for the current generation.
func (g *group) joinResult(m *member) *JoinResult {
	res := &JoinResult{
		Generation: g.generation, ProtocolType: g.protocolType, Protocol: g.protocol, Leader: g.leader, MemberID: m.id,
	}
	if g.leader != m.id {
		return res
	}
	for _, other := range g.sortedMembers() {
		res.Members = append(res.Members, JoinedMember{
			MemberID: other.id, InstanceID: other.instance, Metadata: other.metadata(g.protocol),
		})
	}
	return res
}

// awaitJoin registers done for m's join response. Any earlier pending join fails with ErrRebalanceInProgress.
func (g *group) awaitJoin(m *member, done func(*JoinResult), fx *effects) {
	g.failJoin(m, m.id, ErrRebalanceInProgress, fx)
	m.joinDone = done
	g.awaitingJoin++
}

// failJoin fails m's pending join, if there is one.
func (g *group) failJoin(m *member, id string, err error, fx *effects) {
	if m.joinDone != nil {
		g.respondToJoin(m, &JoinResult{Err: err, Generation: -1, MemberID: id}, fx)
	}
}

// respondToJoin completes m's pending join, which must exist.
func (g *group) respondToJoin(m *member, res *JoinResult, fx *effects) {
	fx.addJoinResponse(m.joinDone, res)
	m.joinDone = nil
	g.awaitingJoin--
}

func (fx *effects) addJoinResponse(done func(*JoinResult), res *JoinResult) {
	fx.responses = append(fx.responses, response{join: res, joinDone: done})
}

func (fx *effects) addJoinError(done func(*JoinResult), id string, err error) {
	fx.addJoinResponse(done, &JoinResult{Err: err, Generation: -1, MemberID: strings.Clone(id)})
}
