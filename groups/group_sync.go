package groups

import (
	"bytes"
	"slices"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/invariant"
)

// pendingWrite is a requested write of the group's record that has not finished yet.
type pendingWrite struct {
	generation int32
	kind       writeKind
	// For writeMember: the static member's new ID, the leader's ID before the join, and whether the client supports
	// SkipAssignment.
	member, oldLeader string
	canSkip           bool
}

type writeKind uint8

const (
	writeEmpty       writeKind = iota // the group became empty; no request is waiting
	writeAssignments                  // the leader sent assignments; all syncs are waiting
	writeMember                       // a static member has a new ID; its join is waiting
)

// persist requests a write of the group's state at the end of this step.
func (g *group) persist(w pendingWrite, fx *effects) {
	w.generation = g.generation
	g.writes = append(g.writes, w)
	fx.persist = true
}

// onWritten handles the result of the oldest pending write for a generation, passing any error to the waiting
// members. Results can be matched in order, because a later record includes all earlier changes.
func (g *group) onWritten(now time.Time, generation int32, err error, fx *effects) {
	at := slices.IndexFunc(g.writes, func(w pendingWrite) bool { return w.generation == generation })
	if at < 0 {
		return
	}
	w := g.writes[at]
	g.writes = slices.Delete(g.writes, at, at+1)
	switch w.kind {
	case writeMember:
		g.onMemberWritten(now, &w, err, fx)
	case writeAssignments:
		g.onAssignmentsWritten(now, &w, err, fx)
	case writeEmpty:
		// A failure is harmless: if the previous record is loaded, its members expire.
	}
}

// sync handles a SyncGroup request. The leader's request carries the assignments, which the members receive once they
// are committed.
func (g *group) sync(now time.Time, r *SyncRequest, done func(*SyncResult), fx *effects) {
	m, err := g.member(r.MemberID, r.InstanceID)
	switch {
	case err != nil:
	case r.Generation != g.generation:
		err = ErrIllegalGeneration
	case r.ProtocolType != "" && r.ProtocolType != g.protocolType, r.Protocol != "" && r.Protocol != g.protocol:
		err = ErrInconsistentProtocol
	case g.state == statePreparing:
		err = ErrRebalanceInProgress
	case g.state == stateCompleting && g.leader == m.id && !g.assigning:
		err = g.assign(r, fx)
	}
	if err != nil {
		fx.addSyncResponse(done, &SyncResult{Err: err})
		return
	}
	g.markSynced(m)
	if g.state == stateStable {
		g.renewSession(m, now)
		fx.addSyncResponse(done, g.syncResult(m))
		return
	}
	failSync(m, ErrRebalanceInProgress, fx) // supersede any earlier pending sync
	m.syncDone = done
}

// assign applies the leader's assignments and requests a write. Omitted members get an empty assignment, and unknown
// member IDs are ignored.
func (g *group) assign(r *SyncRequest, fx *effects) error {
	if err := invariant.Check(g.awaitingJoin == 0, "no join is pending when the leader assigns"); err != nil {
		return err
	}
	assignments := make(map[*member][]byte, len(g.byID))
	more := 0
	for _, a := range r.Assignments {
		if m := g.byID[a.MemberID]; m != nil {
			more += len(a.Bytes) - len(assignments[m])
			assignments[m] = a.Bytes
		}
	}
	for _, m := range g.byID {
		more -= len(m.assignment)
	}
	if !g.fits(more) {
		return ErrGroupFull
	}
	for _, m := range g.byID {
		g.setAssignment(m, bytes.Clone(assignments[m]))
	}
	g.assigning = true
	g.persist(pendingWrite{kind: writeAssignments}, fx)
	return nil
}

// onAssignmentsWritten makes the group stable and responds to pending syncs, or starts a rebalance if the write
// failed. It does nothing if another rebalance has already started.
func (g *group) onAssignmentsWritten(now time.Time, w *pendingWrite, err error, fx *effects) {
	if g.state != stateCompleting || !g.assigning || w.generation != g.generation {
		return
	}
	if err != nil {
		g.failSyncs(now, err, fx)
		g.prepareRebalance(now, roster.Event{Reason: "the assignment could not be stored"}, fx)
		return
	}
	g.assigning = false
	g.transitionTo(stateStable, now)
	for _, m := range g.sortedMembers() {
		m.storedID = m.id
		if m.syncDone != nil {
			fx.addSyncResponse(m.syncDone, g.syncResult(m))
			m.syncDone = nil
			g.renewSession(m, now)
		}
	}
}

// failSyncs fails all pending syncs with err and clears the assignments.
func (g *group) failSyncs(now time.Time, err error, fx *effects) {
	g.assigning = false
	for _, m := range g.sortedMembers() {
		g.setAssignment(m, nil)
		if m.syncDone != nil {
			failSync(m, err, fx)
			g.renewSession(m, now)
		}
	}
}

// markSynced exempts m from the sync deadline.
func (g *group) markSynced(m *member) {
	if !m.mustSync {
		return
	}
	m.mustSync = false
	if g.unsynced--; g.unsynced == 0 {
		g.syncDeadline = time.Time{}
	}
}

// syncResult builds m's sync response in a stable group.
func (g *group) syncResult(m *member) *SyncResult {
	assignment := m.assignment
	if assignment == nil {
		assignment = []byte{}
	}
	return &SyncResult{ProtocolType: g.protocolType, Protocol: g.protocol, Assignment: assignment}
}

// failSync fails m's pending sync, if there is one.
func failSync(m *member, err error, fx *effects) {
	if m.syncDone != nil {
		fx.addSyncResponse(m.syncDone, &SyncResult{Err: err})
		m.syncDone = nil
	}
}

func (fx *effects) addSyncResponse(done func(*SyncResult), res *SyncResult) {
	fx.responses = append(fx.responses, response{sync: res, syncDone: done})
}
