package consumer

import (
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/ids"
)

// Kafka's names for the states of a group.
const (
	Empty       = "Empty"
	Assigning   = "Assigning"   // the target assignment is out of date
	Reconciling = "Reconciling" // some member has not reached its target
	Stable      = "Stable"
)

// Env is the input to a step that does not come from the request.
type Env struct {
	Now            time.Time
	SessionTimeout time.Duration
	// Topic looks up a topic. Its results change only together with MetadataVersion.
	Topic           func(name string) (Topic, bool)
	MetadataVersion uint64
	MaxMembers      int // 0 means unlimited
	// Fits reports whether a group that uses the given number of bytes may use more.
	Fits func(used, more int) bool
}

// Header is the stored state of a group, apart from its members.
type Header struct {
	Epoch, AssignmentEpoch int32
	TopicsHash             uint64 // of the subscribed topics' IDs and partition counts
	ChangedAt              int64  // Unix ms when Epoch last increased
}

// Group is a consumer group. It is not safe for concurrent use.
type Group struct {
	Header

	members      map[string]*Member
	byInstance   map[string]*Member
	classic      int // members that use the classic protocol
	owned        map[ids.ShardID]bool
	timeouts     deadline.Queue[Member]
	profileBytes int

	topics          map[string]Topic // the subscribed topics that exist; nil until the first refresh
	partitions      int              // in topics
	metadataVersion uint64           // of topics
	matchWait       matchWait

	rebalance Event           // the latest since TakeRebalance
	stored    Header          // as of the last TakeChanges
	changed   map[string]bool // IDs of the members changed or removed since then
}

// Load returns a group with the given stored state, and takes ownership of members. All timeouts start again.
func Load(env *Env, h Header, members []*Member) (*Group, error) {
	g := &Group{
		Header: h, stored: h, members: map[string]*Member{}, byInstance: map[string]*Member{},
		owned: map[ids.ShardID]bool{}, changed: map[string]bool{},
	}
	for _, m := range members {
		for p := range m.Acquired {
			if g.owned[p] {
				return nil, fmt.Errorf("partition %v has two owners", p)
			}
			g.owned[p] = true
		}
		if len(m.Revoking) > 0 {
			m.rebalanceEnd = env.Now.Add(m.RebalanceTimeout)
		}
		g.index(m)
		g.renewSession(env, m)
	}
	clear(g.changed)
	return g, nil
}

// TakeChanges reports what has changed since the last call: the header, and the IDs of changed or removed members.
func (g *Group) TakeChanges() (header bool, members []string) {
	header, g.stored = g.stored != g.Header, g.Header
	members = slices.Sorted(maps.Keys(g.changed))
	clear(g.changed)
	return header, members
}

// Member returns the member with the given ID, or nil.
func (g *Group) Member(id string) *Member { return g.members[id] }

// Members returns the members, sorted by ID.
func (g *Group) Members() []*Member {
	return slices.SortedFunc(maps.Values(g.members), func(a, b *Member) int { return strings.Compare(a.ID, b.ID) })
}

// Size returns the number of members.
func (g *Group) Size() int { return len(g.members) }

// Bytes estimates the memory that the members use.
func (g *Group) Bytes() int { return g.profileBytes + partitionCost*max(g.partitions, len(g.owned)) }

// State returns the group's state.
func (g *Group) State() string {
	switch {
	case len(g.members) == 0:
		return Empty
	case g.Epoch != g.AssignmentEpoch:
		return Assigning
	}
	for _, m := range g.members {
		if !g.reconciled(m) {
			return Reconciling
		}
	}
	return Stable
}

// Subscribed returns the names of the topics that any member subscribes to.
func (g *Group) Subscribed() map[string]bool {
	names := map[string]bool{}
	for _, m := range g.members {
		for _, name := range m.names() {
			names[name] = true
		}
	}
	return names
}

// Deadline returns when Expire is next due, or the zero time.
func (g *Group) Deadline() time.Time { return g.timeouts.Next() }

// Expire removes the members whose session or rebalance timeout has passed, and describes them.
func (g *Group) Expire(now time.Time) (evictions []Event) {
	for m := g.timeouts.PopExpired(now); m != nil; m = g.timeouts.PopExpired(now) {
		reason := SessionTimedOut
		if !m.rebalanceEnd.IsZero() && !now.Before(m.rebalanceEnd) {
			reason = RebalanceTimedOut
		}
		evictions = append(evictions, m.Event(reason))
		g.remove(now, m, MemberTimedOut)
	}
	return evictions
}

// TakeRebalance returns the latest reason for a new assignment since the last call, if there is one.
func (g *Group) TakeRebalance() (cause Event) {
	cause, g.rebalance = g.rebalance, Event{}
	return cause
}

// find returns the member that sent a request.
func (g *Group) find(id, instance string) (*Member, error) {
	m := g.members[id]
	if instance != "" {
		m = g.byInstance[instance]
	}
	switch {
	case m == nil:
		return nil, errUnknownMember
	case m.ID != id:
		return nil, errFencedInstance
	}
	return m, nil
}

func (g *Group) index(m *Member) {
	g.members[m.ID], g.changed[m.ID] = m, true
	g.profileBytes += m.cost()
	if m.InstanceID != "" {
		g.byInstance[m.InstanceID] = m
	}
	if m.Classic != nil {
		g.classic++
	}
}

func (g *Group) unindex(m *Member) {
	delete(g.members, m.ID)
	delete(g.byInstance, m.InstanceID)
	g.changed[m.ID] = true
	g.profileBytes -= m.cost()
	if m.Classic != nil {
		g.classic--
	}
}

func (g *Group) remove(now time.Time, m *Member, reason string) {
	g.unindex(m)
	g.timeouts.Remove(&m.timeout)
	for p := range m.Acquired {
		delete(g.owned, p)
	}
	if len(g.members) == 0 {
		g.topics, g.partitions, g.owned = nil, 0, map[ids.ShardID]bool{}
	}
	g.advanceEpoch(now, m.Event(reason))
}

func (g *Group) advanceEpoch(now time.Time, cause Event) {
	g.Epoch, g.ChangedAt, g.rebalance = g.Epoch+1, now.UnixMilli(), cause
}

// put gives m the profile p, or adds a member if m is nil. If p has another ID, a static member has restarted.
func (g *Group) put(env *Env, m *Member, p *Profile) (*Member, error) {
	sameSubscription := m != nil && m.equal(&p.Subscription)
	reason := SubscriptionChanged
	switch holder := g.members[p.ID]; {
	case holder != nil && holder != m:
		return nil, errFencedInstance
	case sameSubscription && m.Client == p.Client && m.RebalanceTimeout == p.RebalanceTimeout && m.Classic == p.Classic:
		return m, nil
	case !g.fits(env, m, p):
		return nil, errFull
	case m == nil:
		m, reason = &Member{Acquired: map[ids.ShardID]int32{}}, MemberJoined
	default:
		if m.Regex == p.Regex && !slices.Equal(m.Matched, p.Matched) {
			reason = TopicsChanged
		}
		g.unindex(m)
	}
	m.Profile = *p
	g.index(m)
	if !sameSubscription {
		g.advanceEpoch(env.Now, m.Event(reason))
	}
	return m, nil
}

// fits reports whether the limits allow profile p for m, which is nil for a new member.
func (g *Group) fits(env *Env, m *Member, p *Profile) bool {
	more := p.cost()
	var before []string
	if m != nil {
		more, before = more-m.cost(), m.names()
	} else if env.MaxMembers > 0 && len(g.members) >= env.MaxMembers {
		return false
	}
	for _, name := range p.names() {
		if _, had := slices.BinarySearch(before, name); !had && g.topics[name].Partitions == 0 {
			t, _ := env.Topic(name)
			more += partitionCost * t.Partitions
		}
	}
	return more <= 0 || env.Fits(g.Bytes(), more)
}

// refresh brings the target assignment up to date with the members and the metadata.
func (g *Group) refresh(env *Env) {
	current := g.Epoch == g.AssignmentEpoch
	if current && g.topics != nil && g.metadataVersion == env.MetadataVersion {
		return
	}
	if !current && g.awaitsMatches(env.Now) {
		return
	}
	g.topics, g.partitions, g.metadataVersion = map[string]Topic{}, 0, env.MetadataVersion
	hash := fnv.New64a()
	for _, name := range slices.Sorted(maps.Keys(g.Subscribed())) {
		if t, ok := env.Topic(name); ok {
			g.topics[name] = t
			g.partitions += t.Partitions
			_, _ = fmt.Fprintf(hash, "%x %d,", t.ID[:], t.Partitions) // never fails
		}
	}
	if current {
		if g.TopicsHash == hash.Sum64() {
			return
		}
		g.advanceEpoch(env.Now, Event{Reason: TopicsChanged})
	}
	g.TopicsHash, g.AssignmentEpoch = hash.Sum64(), g.Epoch
	for _, s := range assign(g.Assignor(), g.Members(), g.topics) {
		if !slices.Equal(s.member.Target, s.target) {
			s.member.Target, g.changed[s.member.ID] = s.target, true
		}
	}
}

// Assignor returns the assignor that most members prefer.
func (g *Group) Assignor() string {
	votes := map[string]int{}
	for _, m := range g.members {
		votes[m.Assignor]++
	}
	if votes[rangeAssignor] > votes[uniformAssignor] {
		return rangeAssignor
	}
	return uniformAssignor
}
