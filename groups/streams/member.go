package streams

import (
	"slices"
	"time"

	"github.com/felixlog/felix/groups/roster"
)

// Estimates, in bytes, of fixed memory overheads. They also exceed the encoded sizes.
const (
	memberCost = 1024
	taskCost   = 160
	offsetCost = 48
)

// Endpoint is where a process serves interactive queries.
type Endpoint struct {
	Host string
	Port uint16
}

// Profile is the state that a member's own requests set.
type Profile struct {
	roster.Client
	ProcessID        string
	RebalanceTimeout time.Duration
	Endpoint         *Endpoint  // immutable; nil if it has none
	Tags             []KeyValue // immutable
}

func (p *Profile) cost() int {
	n := memberCost + p.TextBytes() + len(p.ProcessID)
	if p.Endpoint != nil {
		n += len(p.Endpoint.Host)
	}
	for _, tag := range p.Tags {
		n += entryCost + len(tag.Key) + len(tag.Value)
	}
	return n
}

// Member is a member of a group. Its exported fields are stored, except Session, and only its Group may change them.
type Member struct {
	Profile
	roster.Epochs
	roster.Holdings[Task]
	roster.Session

	// These change often and only guide the assignor, so they are not stored.
	offsets, endOffsets taskOffsets

	reported   uint64    // the hash of its latest report after the join; 0 if that is unknown
	connection uint64    // of its latest heartbeat; 0 if that is unknown
	lostAt     time.Time // when it counts as dead, because it has closed that connection; otherwise zero
}

func (m *Member) cost() int { return m.Profile.cost() + offsetCost*(len(m.offsets)+len(m.endOffsets)) }

func (m *Member) holds(t Task) bool {
	_, held := m.Acquired[t]
	return held
}

// seat is the one place that a process has for a task.
type seat struct {
	process string
	task    Task // active
}

// take makes m a holder of t, if the invariants allow that.
func (g *Group) take(m *Member, t Task) bool {
	s := seat{m.ProcessID, t.active()}
	if holder := g.seats[s]; holder != nil && holder != m || g.active[t] {
		return false
	}
	g.seats[s] = m
	if !t.Standby {
		g.active[t] = true
	}
	return true
}

// free is called after m has released t. It keeps its seat if it has the task in the other role.
func (g *Group) free(m *Member, t Task) {
	delete(g.active, t)
	if !m.holds(t.active()) && !m.holds(t.standby()) {
		delete(g.seats, seat{m.ProcessID, t.active()})
	}
}

func (g *Group) releaseRevoked(m *Member) {
	if m.ReleaseRevoked(m, func(t Task) { g.free(m, t) }) {
		g.members.Touch(m)
	}
}

// releaseAll frees the tasks of a member that has stopped.
func (g *Group) releaseAll(m *Member) {
	m.Assigned, m.Revoking = nil, m.Assigned.With(m.Revoking)
	g.releaseRevoked(m)
}

// inUse returns what a report means for the group. A member that has missed the promotion of a standby still reports
// that standby, and must keep the task's seat until it stops doing so.
func (m *Member) inUse(owned *Tasks) *Tasks {
	if owned == nil {
		return nil
	}
	list := slices.Clone(*owned)
	for i, t := range list {
		if !m.holds(t) && m.holds(t.active()) {
			list[i] = t.active()
		}
	}
	return new(roster.NewSet(list))
}

// reconcile moves m toward its target. owned is nil if the member did not report its tasks.
func (g *Group) reconcile(now time.Time, m *Member, owned *Tasks) {
	if m.Reconciled(&m.Epochs, g.AssignmentEpoch) || owned == nil && m.awaitsReport() {
		return
	}
	g.step(now, m, owned)
	// A member that has missed a promotion already has the state after the demotion, and would send no new report.
	if g.demote(m) {
		g.step(now, m, owned)
	}
	// The promotion replaces the standby in one response, so that the client keeps its stores open.
	promoted := slices.DeleteFunc(slices.Clone(m.Assigned), func(t Task) bool {
		return !t.Standby || !m.Assigned.Contains(t.active())
	})
	for _, t := range promoted {
		delete(m.Acquired, t)
	}
	m.Assigned = m.Assigned.Without(promoted)
}

// awaitsReport reports whether the next step needs a report from m. A client sends one only if its tasks differ from
// its last report. If the group took back what the client has not confirmed yet, the client could therefore go from the
// old assignment to an equal new one without a report, and would hold up the task until its rebalance timeout.
func (m *Member) awaitsReport() bool {
	if len(m.Revoking) > 0 {
		return true
	}
	revoked := m.Assigned.Without(m.keeps())
	return len(revoked) > 0 && hashTasks(m.Assigned.Without(revoked).With(m.demotions(revoked))) == m.reported
}

// keeps returns m's target, and the standbys that await their promotion. Revoking those would close their stores.
func (m *Member) keeps() Tasks {
	var standbys []Task
	for _, t := range m.Assigned {
		if t.Standby && m.Target.Contains(t.active()) {
			standbys = append(standbys, t)
		}
	}
	return m.Target.With(standbys)
}

// demotions returns the standbys in m's target that replace revoked tasks, unless it has them.
func (m *Member) demotions(revoked Tasks) (standbys []Task) {
	for _, t := range revoked {
		if s := t.standby(); m.Target.Contains(s) && !m.holds(s) {
			standbys = append(standbys, s)
		}
	}
	return standbys
}

func (g *Group) step(now time.Time, m *Member, owned *Tasks) {
	if m.Reconcile(m, &roster.Step[Task]{
		Epoch: g.AssignmentEpoch, Keep: m.keeps(), Owned: m.inUse(owned),
		RevokeBy: now.Add(m.RebalanceTimeout),
		Take:     func(t Task) bool { return g.take(m, t) }, Free: func(t Task) { g.free(m, t) },
	}) {
		g.members.Touch(m)
		g.assignmentChanged(now)
	}
}

// demote assigns the standbys that replace tasks which m is revoking, and reports whether there are any. The client
// gets both changes in one response, and keeps its stores open. The active task is free only once it reports that.
func (g *Group) demote(m *Member) bool {
	standbys := m.demotions(m.Revoking)
	if len(standbys) == 0 {
		return false
	}
	for _, t := range standbys {
		m.Acquired[t] = m.Epoch
	}
	m.Assigned, g.endpoints = m.Assigned.With(standbys), nil
	g.members.Touch(m)
	return true
}
