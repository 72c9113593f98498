package streams

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

// NotReady is the state of a group whose topics are missing or have the wrong sizes. Its members have no targets.
const NotReady = "NotReady"

// Reasons for a rebalance, besides those of package roster.
const (
	processChanged  = "a static member has restarted without its state"
	standbysChanged = "the number of standbys changed"
)

// Env is the input to a step that does not come from the request.
type Env struct {
	roster.Env
	HeartbeatInterval time.Duration
	InitialDelay      time.Duration // from the first join of an empty group to its first assignment
	Standbys          int           // of each stateful task
}

// Header is the stored state of a group, apart from its topology and members.
type Header struct {
	Epoch, AssignmentEpoch int32
	TopicsHash             uint64 // of the IDs and sizes of the topology's topics
	ChangedAt              int64  // Unix ms when Epoch last increased
	Standbys               int32
	Ready                  bool
	ShutdownBy             string // the ID of the member that has requested a shutdown, or ""
}

// Group is a Streams group. It is not safe for concurrent use.
type Group struct {
	Header

	topology *Topology // nil until the first join
	layout   *layout   // a cache; see layoutOf
	tasks    int       // with standbys, as of the last heartbeat

	members *roster.Roster[*Member]
	active  map[Task]bool
	seats   map[seat]*Member

	endpoints *endpointTable // a cache
	creation  creation
	delayEnd  time.Time // of the initial delay
	awaited   *Member   // see awaitPredecessors
	quickEnd  time.Time // until when members send quick heartbeats

	rebalance      roster.Event // the latest since TakeRebalance
	stored         Header       // as of the last TakeChanges
	storedTopology *Topology    // as of the last TakeTopology
}

// New returns a group that has not been stored. Its epochs continue from that of a group that it replaces, or from 0.
func New(epoch int32) *Group {
	// A member has the assignment's epoch during the initial delay, and 0 would mean that it joins.
	epoch = max(epoch, 1)
	return &Group{
		Header: Header{Epoch: epoch, AssignmentEpoch: epoch}, members: roster.New[*Member](),
		active: map[Task]bool{}, seats: map[seat]*Member{},
	}
}

// Load returns a group with the given stored state, and takes ownership of members. All timeouts start again.
func Load(env *Env, h Header, t *Topology, members []*Member) (*Group, error) {
	g := New(0)
	g.Header, g.stored, g.topology, g.storedTopology = h, h, t, t
	for _, m := range members {
		for _, task := range slices.Concat(m.Target, m.Assigned, m.Revoking) {
			if task.Subtopology < 0 || int(task.Subtopology) >= len(t.Subtopologies) {
				return nil, errors.New("a task has no subtopology")
			}
		}
		for task := range m.Acquired {
			if !g.take(m, task) {
				return nil, fmt.Errorf("task %v has two owners", task)
			}
		}
		if len(m.Revoking) > 0 {
			m.RebalanceEnd = env.Now.Add(m.RebalanceTimeout)
		}
		g.members.Add(m, m.cost())
		g.members.Renew(m, env.Now.Add(env.SessionTimeout))
	}
	g.members.TakeChanged()
	return g, nil
}

// TakeChanges reports what has changed since the last call: the header, and the IDs of changed or removed members.
func (g *Group) TakeChanges() (header bool, members []string) {
	header, g.stored = g.stored != g.Header, g.Header
	return header, g.members.TakeChanged()
}

// TakeTopology returns the topology if it has changed since the last call, or nil. The header has then changed too.
func (g *Group) TakeTopology() *Topology {
	if g.topology == g.storedTopology {
		return nil
	}
	g.storedTopology = g.topology
	return g.topology
}

// TakeRebalance returns the latest reason for a new assignment since the last call, if there is one.
func (g *Group) TakeRebalance() (cause roster.Event) {
	cause, g.rebalance = g.rebalance, roster.Event{}
	return cause
}

// Member returns the member with the given ID, or nil.
func (g *Group) Member(id string) *Member { return g.members.Get(id) }

// MemberIDs returns the members' IDs, sorted.
func (g *Group) MemberIDs() []string { return g.members.IDs() }

// Size returns the number of members.
func (g *Group) Size() int { return g.members.Len() }

// Bytes estimates the memory that the group uses.
func (g *Group) Bytes() int {
	n := g.members.Bytes() + taskCost*max(g.tasks, len(g.seats))
	if g.topology != nil {
		n += g.topology.cost
	}
	return n
}

// State returns Kafka's name for the group's state.
func (g *Group) State() string {
	switch {
	case g.members.Len() == 0:
		return roster.Empty
	case !g.Ready:
		return NotReady
	case g.Epoch != g.AssignmentEpoch:
		return roster.Assigning
	}
	for m := range g.members.All() {
		if !m.Reconciled(&m.Epochs, g.AssignmentEpoch) {
			return roster.Reconciling
		}
	}
	return roster.Stable
}

// Subscribed returns the names of the topics that the members read.
func (g *Group) Subscribed() map[string]bool {
	all := map[string]bool{}
	if g.members.Len() == 0 {
		return all
	}
	for _, s := range g.topology.Subtopologies {
		for _, name := range s.Inputs() {
			all[name] = true
		}
	}
	return all
}

// layoutOf returns t applied to the current metadata. It changes no stored state.
func (g *Group) layoutOf(env *roster.Env, t *Topology) *layout {
	if t != g.topology { // the group may yet reject it
		return newLayout(env, t)
	}
	if g.layout == nil || g.layout.metadataVersion != env.MetadataVersion {
		g.layout = newLayout(env, t)
	}
	return g.layout
}

// stopped reports whether no member is running. Static members that have announced their stop do not count. Otherwise
// their successors would inherit a shutdown or an old topology, and renew the sessions with each failed start.
func (g *Group) stopped() bool {
	for m := range g.members.All() {
		if m.Epoch != roster.StaticLeaveEpoch {
			return false
		}
	}
	return true
}

func (g *Group) remove(now time.Time, m *Member, reason string) {
	g.releaseAll(m)
	g.members.Remove(m)
	g.stopAwaiting(m)
	g.advanceEpoch(now, m.Event(reason))
	if g.members.Len() == 0 {
		g.layout, g.tasks, g.active, g.seats = nil, 0, map[Task]bool{}, map[seat]*Member{}
	}
	g.endShutdown()
}

func (g *Group) endShutdown() {
	if g.ShutdownBy != "" && g.stopped() {
		g.ShutdownBy = ""
	}
}

func (g *Group) advanceEpoch(now time.Time, cause roster.Event) {
	g.Epoch, g.ChangedAt, g.rebalance = g.Epoch+1, now.UnixMilli(), cause
	g.assignmentChanged(now)
}

func (g *Group) assignmentChanged(now time.Time) { g.quickEnd, g.endpoints = now.Add(quickPeriod), nil }

// refresh brings the target assignment up to date with the members, the topics and the configs.
func (g *Group) refresh(env *Env, l *layout) {
	pending := g.Epoch != g.AssignmentEpoch
	switch {
	case g.TopicsHash != l.hash && pending:
		g.assignmentChanged(env.Now)
	case g.TopicsHash != l.hash:
		g.advanceEpoch(env.Now, roster.Event{Reason: roster.TopicsChanged})
	case g.Standbys != int32(env.Standbys) && !pending:
		g.advanceEpoch(env.Now, roster.Event{Reason: standbysChanged})
	}
	g.TopicsHash, g.Standbys, g.Ready = l.hash, int32(env.Standbys), l.ready()
	if g.Epoch == g.AssignmentEpoch || env.Now.Before(g.delayEnd) || g.awaited != nil {
		return
	}
	g.AssignmentEpoch = g.Epoch
	g.assignmentChanged(env.Now)
	for _, s := range assign(l, g.members.Sorted(), env.Standbys) {
		if target := roster.NewSet(s.target); !slices.Equal(s.member.Target, target) {
			s.member.Target = target
			g.members.Touch(s.member)
		}
	}
}

// CheckEpoch returns an error unless epoch is the member's current epoch.
func (g *Group) CheckEpoch(id string, epoch int32) error {
	switch m := g.members.Get(id); {
	case m == nil:
		return roster.ErrUnknownMember
	case epoch != m.Epoch:
		return roster.ErrStaleEpoch
	}
	return nil
}

// CheckCommit validates an offset commit. An older epoch is accepted for partitions whose tasks the member has had ever
// since. classicOnly marks a request version without epochs.
func (g *Group) CheckCommit(env *roster.Env, id string, epoch int32, classicOnly bool, partitions []ids.ShardID) error {
	m := g.members.Get(id)
	switch {
	case epoch < 0 && g.members.Len() == 0:
		return nil
	case m != nil && classicOnly:
		return roster.ErrCommitVersion
	case m == nil || epoch >= m.Epoch:
		return g.CheckEpoch(id, epoch)
	}
	readers := g.layoutOf(env, g.topology).readers
	for _, p := range partitions {
		if i, isInput := readers[p.Topic]; !isInput || !m.HeldSince(Task{Subtopology: i, Partition: p.Partition}, epoch) {
			return roster.ErrStaleEpoch
		}
	}
	return nil
}

// Description is a group as an administrator sees it. It shares only immutable data with the group.
type Description struct {
	Header
	State         string
	Problem       string // why it is NotReady
	Topology      *Topology
	Subtopologies []Subtopology // those of Topology, with the derived partition counts if the group is ready
	Members       []MemberDescription
}

// MemberDescription is one member of a Description.
type MemberDescription struct {
	Profile
	Epoch               int32
	Assigned, Target    Assignment // Assigned includes the tasks that it is revoking
	Offsets, EndOffsets []TaskOffset
}

// Describe describes a group that has had a member.
func (g *Group) Describe(env *roster.Env) Description {
	l := g.layoutOf(env, g.topology)
	d := Description{Header: g.Header, State: g.State(), Topology: g.topology, Subtopologies: l.described()}
	if d.State == NotReady {
		d.Problem = g.problem(l).Detail
	}
	list := func(offsets taskOffsets) (out []TaskOffset) {
		for _, t := range slices.SortedFunc(maps.Keys(offsets), Task.Compare) {
			out = append(out, TaskOffset{l.Subtopologies[t.Subtopology].ID, t.Partition, offsets[t]})
		}
		return out
	}
	for _, m := range g.members.Sorted() {
		d.Members = append(d.Members, MemberDescription{
			Profile: m.Profile, Epoch: m.Epoch, Offsets: list(m.offsets), EndOffsets: list(m.endOffsets),
			Assigned: l.assignment(m.Assigned.With(m.Revoking)), Target: l.assignment(m.Target),
		})
	}
	return d
}
