package streams

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
)

var (
	errOtherTopology = errcode.New(errcode.InvalidTopologyEpoch,
		"the group runs another topology: stop all instances of the application before you start the changed one")
	errOlderTopology = errcode.New(errcode.TopologyFenced, "the group runs a topology with a higher epoch")
)

// Heartbeat is a StreamsGroupHeartbeat request. After a join, nil, empty-string and negative fields are unchanged since
// the member's last heartbeat. The group retains the strings and the tags.
type Heartbeat struct {
	Profile
	Epoch               int32
	Topology            *Topology
	Owned               *Assignment
	Offsets, EndOffsets []TaskOffset
	EndpointsEpoch      int32
	Shutdown            bool
	// Connection identifies the request's connection on this node, for Group.Disconnect.
	Connection uint64
}

// Response is the result of a successful heartbeat. For a member that leaves, it has only the epoch.
type Response struct {
	Epoch          int32
	Interval       time.Duration // until the next heartbeat
	Statuses       []Status
	Assignment     *Assignment // nil if unchanged
	EndpointsEpoch int32
	Endpoints      []EndpointPartitions // immutable; nil if unchanged
}

func invalidRequest(format string, args ...any) error {
	return errcode.Newf(errcode.InvalidRequest, format, args...)
}

// Validate checks the rules that do not depend on the group.
func (r *Heartbeat) Validate() error {
	owned := 0
	if r.Owned != nil {
		for _, list := range slices.Concat(r.Owned.Active, r.Owned.Standby) {
			owned += max(len(list.Partitions), 1)
		}
	}
	joins := r.Epoch == roster.JoinEpoch
	switch err := r.CheckHeartbeat(r.Epoch); {
	case err != nil:
		return err
	case joins && (r.RebalanceTimeout < 0 || r.Topology == nil || r.Owned == nil || owned > 0):
		return invalidRequest("joining requires a rebalance timeout, a topology and empty lists of tasks")
	case !joins && r.Topology != nil:
		return invalidRequest("only a joining member may send a topology")
	case max(owned, len(r.Offsets), len(r.EndOffsets), len(r.Tags)) > MaxTasks:
		return invalidRequest("a heartbeat can have %d tasks, offsets or tags", MaxTasks)
	}
	return nil
}

// profile returns m's profile with r's changes. m is nil for a new member.
func (r *Heartbeat) profile(m *Member) Profile {
	if r.Epoch == roster.JoinEpoch {
		return r.Profile
	}
	p := m.Profile
	p.RackID, p.Endpoint = cmp.Or(r.RackID, p.RackID), cmp.Or(r.Endpoint, p.Endpoint)
	if r.RebalanceTimeout >= 0 {
		p.RebalanceTimeout = r.RebalanceTimeout
	}
	if r.Tags != nil {
		p.Tags = r.Tags
	}
	return p
}

// Heartbeat handles a request that has passed Validate.
func (g *Group) Heartbeat(env *Env, r *Heartbeat) (Response, error) {
	m, err := g.sender(env.Now, r)
	if err != nil {
		return Response{}, err
	}
	if r.Epoch < 0 {
		g.leave(env, m, r)
		return Response{Epoch: r.Epoch}, nil
	}
	topology, err := g.topologyFor(r)
	if err != nil {
		return Response{}, err
	}
	l, p := g.layoutOf(&env.Env, topology), r.profile(m)
	owned, err := l.ownedTasks(m, r)
	if err != nil {
		return Response{}, err
	}
	tasks, err := l.countTasks(env.Standbys)
	if err != nil {
		return Response{}, err
	}
	if !g.fits(env, m, r, &p, topology, tasks) {
		return Response{}, roster.ErrFull
	}
	// Nothing fails from here on.
	if topology != g.topology {
		g.replaceTopology(env.Now, l)
		m = nil
	}
	g.tasks = 0
	if l.ready() { // the tasks of missing topics take no memory
		g.tasks = tasks
	}
	m = g.put(env, m, &p)
	g.stopAwaiting(m)
	if r.Epoch == roster.JoinEpoch {
		g.releaseRevoked(m)
		m.reported = 0 // a client reports again after it has joined
	} else if owned != nil {
		m.reported = hashTasks(*owned)
	}
	if r.Shutdown {
		g.ShutdownBy = cmp.Or(g.ShutdownBy, m.ID)
	}
	g.keepOffsets(env, l, m, r)
	before := m.Assigned
	g.refresh(env, l)
	g.reconcile(env.Now, m, owned)
	m.connection, m.lostAt = r.Connection, time.Time{}
	g.members.Renew(m, env.Now.Add(env.SessionTimeout))

	res := Response{Epoch: m.Epoch, Interval: g.interval(env, l), Statuses: g.statuses(env.Now, l)}
	// A client sends its lists when it joins and after any failed request, so this also repairs a lost response.
	if r.Owned != nil || !slices.Equal(before, m.Assigned) {
		res.Assignment = new(l.assignment(m.Assigned))
	}
	table := g.endpointTable(l)
	if res.EndpointsEpoch = table.epoch; r.EndpointsEpoch != table.epoch {
		res.Endpoints = table.entries
	}
	return res, nil
}

// sender returns the member that r comes from or replaces, or nil for a new member.
func (g *Group) sender(now time.Time, r *Heartbeat) (*Member, error) {
	if r.Epoch == roster.JoinEpoch {
		return g.members.Joiner(&r.Client, func(m *Member) error { return m.checkReplaceable(now) })
	}
	m, err := g.members.Find(r.ID, r.InstanceID)
	if err == nil && r.ProcessID != "" && r.ProcessID != m.ProcessID { // its tasks would move to another state directory
		err = invalidRequest("only a joining member may change its process ID")
	}
	return m, err
}

// ownedTasks returns the tasks that r reports, or nil if it has no report. It also checks r's epoch.
func (l *layout) ownedTasks(m *Member, r *Heartbeat) (owned *Tasks, _ error) {
	if r.Epoch == roster.JoinEpoch {
		return new(Tasks), nil
	}
	var unknown error
	if r.Owned != nil {
		var list []Task
		for i, named := range slices.Concat(r.Owned.Active, r.Owned.Standby) {
			index, found := l.index(named.Subtopology)
			for _, p := range named.Partitions {
				t := Task{index, p, i >= len(r.Owned.Active)}
				// The tasks of a member can outlive their topics.
				if found && (l.has(t) || m.holds(t.active()) || m.holds(t.standby())) {
					list = append(list, t)
				} else if unknown == nil {
					unknown = invalidRequest("the topology has no task %.64s_%d", named.Subtopology, p)
				}
			}
		}
		owned = new(roster.NewSet(list))
	}
	onlyAssigned := func() bool { return owned != nil && unknown == nil && len(m.inUse(owned).Without(m.Assigned)) == 0 }
	switch {
	case !m.Accepts(r.Epoch, onlyAssigned):
		return nil, roster.ErrFencedEpoch
	case unknown != nil && l.ready():
		return nil, unknown
	}
	return owned, nil
}

func (g *Group) leave(env *Env, m *Member, r *Heartbeat) {
	if r.Shutdown {
		g.ShutdownBy = cmp.Or(g.ShutdownBy, m.ID)
	}
	if r.Epoch == roster.LeaveEpoch {
		g.remove(env.Now, m, roster.MemberLeft)
		return
	}
	g.releaseRevoked(m)
	m.Epoch, m.connection, m.lostAt = roster.StaticLeaveEpoch, 0, time.Time{}
	g.members.Touch(m)
	g.members.Renew(m, env.Now.Add(env.SessionTimeout))
	g.endShutdown()
}

// topologyFor returns the topology that the group has after r.
func (g *Group) topologyFor(r *Heartbeat) (*Topology, error) {
	switch {
	case r.Topology == nil, g.topology != nil && g.topology.equal(r.Topology):
		return g.topology, nil
	case g.stopped():
		return r.Topology, nil
	case r.Topology.Epoch < g.topology.Epoch:
		return nil, errOlderTopology
	case r.Topology.Epoch > g.topology.Epoch:
		return nil, invalidRequest("the topology of a running group cannot be updated: stop all its instances first")
	}
	return nil, errOtherTopology
}

// replaceTopology also removes the stopped members, because their tasks refer to the old one.
func (g *Group) replaceTopology(now time.Time, l *layout) {
	for m := range g.members.All() {
		g.remove(now, m, roster.MemberLeft)
	}
	g.topology, g.layout, g.creation.causes = l.Topology, l, nil
}

// fits reports whether the limits allow the profile p for m, which is nil for a new member. The growth of a topic is
// never rejected for lack of memory, because the error would stop a running application.
func (g *Group) fits(env *Env, m *Member, r *Heartbeat, p *Profile, t *Topology, tasks int) bool {
	more := p.cost()
	if m != nil {
		more -= m.Profile.cost()
	} else if !env.Admits(g.members.Len()) {
		return false
	}
	if t != g.topology {
		more += t.cost
	}
	if r.Epoch == roster.JoinEpoch {
		more += taskCost * max(tasks-max(g.tasks, len(g.seats)), 0)
	}
	return more <= 0 || env.Fits(g.Bytes(), more)
}

// put gives m the profile p, or adds a member if m is nil. If p has another ID, a static member has restarted.
func (g *Group) put(env *Env, m *Member, p *Profile) *Member {
	switch {
	case m == nil:
		if g.members.Len() == 0 {
			g.delayEnd = env.Now.Add(env.InitialDelay)
		}
		g.awaitPredecessors(p.ProcessID)
		m = &Member{Acquired: map[Task]int32{}}
		g.advanceEpoch(env.Now, p.Event(roster.MemberJoined))
	case m.Client == p.Client && m.ProcessID == p.ProcessID && m.RebalanceTimeout == p.RebalanceTimeout &&
		m.Endpoint == p.Endpoint && slices.Equal(m.Tags, p.Tags):
		return m
	case m.ProcessID != p.ProcessID:
		// Only a join gets here, so the member runs nothing. Another thread of its new process may hold its tasks.
		g.releaseAll(m)
		g.advanceEpoch(env.Now, p.Event(processChanged))
		g.members.Remove(m)
	default:
		g.members.Remove(m)
	}
	m.Profile, g.endpoints = *p, nil
	g.members.Add(m, m.cost())
	return m
}

// keepOffsets keeps the offsets that r reports, if there is memory for them.
func (g *Group) keepOffsets(env *Env, l *layout, m *Member, r *Heartbeat) {
	if r.Epoch == roster.JoinEpoch {
		m.offsets, m.endOffsets = nil, nil
	}
	before := len(m.offsets) + len(m.endOffsets)
	if r.Offsets != nil {
		m.offsets = l.offsets(r.Offsets)
	}
	if r.EndOffsets != nil {
		m.endOffsets = l.offsets(r.EndOffsets)
	}
	if more := offsetCost * (len(m.offsets) + len(m.endOffsets) - before); more > 0 && !env.Fits(g.Bytes(), more) {
		m.offsets, m.endOffsets = nil, nil
	}
	g.members.Resize(m, m.cost())
}

func (g *Group) statuses(now time.Time, l *layout) (list []Status) {
	if now.Before(g.delayEnd) {
		list = append(list, Status{AssignmentDelayed, "the first assignment waits for more members to join"})
	}
	if !l.ready() {
		list = append(list, g.problem(l))
	}
	if g.ShutdownBy != "" {
		list = append(list, Status{ShutdownRequested, fmt.Sprintf("member %.128s has failed, and has requested the "+
			"shutdown of the application", g.ShutdownBy)})
	}
	return list
}
