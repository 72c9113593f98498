package consumer

import (
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

// Header is the stored state of a group, apart from its members.
type Header struct {
	Epoch, AssignmentEpoch int32
	TopicsHash             uint64 // of the subscribed topics' IDs and partition counts
	ChangedAt              int64  // Unix ms when Epoch last increased
}

// Group is a consumer group. It is not safe for concurrent use.
type Group struct {
	Header

	members *roster.Roster[*Member]
	classic int // members that use the classic protocol
	owned   map[ids.ShardID]bool

	topics          map[string]roster.Topic // the subscribed topics that exist; nil until the first refresh
	partitions      int                     // in topics
	metadataVersion uint64                  // of topics
	matchWait       matchWait

	rebalance roster.Event // the latest since TakeRebalance
	stored    Header       // as of the last TakeChanges
}

// Load returns a group with the given stored state, and takes ownership of members. All timeouts start again.
func Load(env *roster.Env, h Header, members []*Member) (*Group, error) {
	g := &Group{Header: h, stored: h, members: roster.New[*Member](), owned: map[ids.ShardID]bool{}}
	for _, m := range members {
		for p := range m.Acquired {
			if g.owned[p] {
				return nil, fmt.Errorf("partition %v has two owners", p)
			}
			g.owned[p] = true
		}
		if len(m.Revoking) > 0 {
			m.RebalanceEnd = env.Now.Add(m.RebalanceTimeout)
		}
		g.index(m)
		g.renewSession(env, m)
	}
	g.members.TakeChanged()
	return g, nil
}

// TakeChanges reports what has changed since the last call: the header, and the IDs of changed or removed members.
func (g *Group) TakeChanges() (header bool, members []string) {
	header, g.stored = g.stored != g.Header, g.Header
	return header, g.members.TakeChanged()
}

// Member returns the member with the given ID, or nil.
func (g *Group) Member(id string) *Member { return g.members.Get(id) }

// Members returns the members, sorted by ID.
func (g *Group) Members() []*Member { return g.members.Sorted() }

// MemberIDs returns the members' IDs, sorted.
func (g *Group) MemberIDs() []string { return g.members.IDs() }

// Size returns the number of members.
func (g *Group) Size() int { return g.members.Len() }

// Bytes estimates the memory that the members use.
func (g *Group) Bytes() int { return g.members.Bytes() + partitionCost*max(g.partitions, len(g.owned)) }

// State returns the group's state.
func (g *Group) State() string {
	switch {
	case g.members.Len() == 0:
		return roster.Empty
	case g.Epoch != g.AssignmentEpoch:
		return roster.Assigning
	}
	for m := range g.members.All() {
		if !g.reconciled(m) {
			return roster.Reconciling
		}
	}
	return roster.Stable
}

// Subscribed returns the names of the topics that any member subscribes to.
func (g *Group) Subscribed() map[string]bool {
	names := map[string]bool{}
	for m := range g.members.All() {
		for _, name := range m.names() {
			names[name] = true
		}
	}
	return names
}

// Deadline returns when Expire is next due, or the zero time.
func (g *Group) Deadline() time.Time { return g.members.Deadline() }

// Expire removes the members whose session or rebalance timeout has passed, and describes them.
func (g *Group) Expire(now time.Time) (evictions []roster.Event) {
	for m, reason := range g.members.Expired(now) {
		evictions = append(evictions, m.Event(reason))
		g.remove(now, m, roster.MemberTimedOut)
	}
	return evictions
}

// TakeRebalance returns the latest reason for a new assignment since the last call, if there is one.
func (g *Group) TakeRebalance() (cause roster.Event) {
	cause, g.rebalance = g.rebalance, roster.Event{}
	return cause
}

func (g *Group) index(m *Member) {
	g.members.Add(m, m.cost())
	if m.Classic != nil {
		g.classic++
	}
}

func (g *Group) unindex(m *Member) {
	g.members.Remove(m)
	if m.Classic != nil {
		g.classic--
	}
}

func (g *Group) remove(now time.Time, m *Member, reason string) {
	g.unindex(m)
	for p := range m.Acquired {
		delete(g.owned, p)
	}
	if g.members.Len() == 0 {
		g.topics, g.partitions, g.owned = nil, 0, map[ids.ShardID]bool{}
	}
	g.advanceEpoch(now, m.Event(reason))
}

func (g *Group) advanceEpoch(now time.Time, cause roster.Event) {
	g.Epoch, g.ChangedAt, g.rebalance = g.Epoch+1, now.UnixMilli(), cause
}

// put gives m the profile p, or adds a member if m is nil. If p has another ID, a static member has restarted.
func (g *Group) put(env *roster.Env, m *Member, p *Profile) (*Member, error) {
	sameSubscription := m != nil && m.equal(&p.Subscription)
	reason := roster.SubscriptionChanged
	switch holder := g.members.Get(p.ID); {
	case holder != nil && holder != m:
		return nil, roster.ErrFencedInstance
	case sameSubscription && m.Client == p.Client && m.RebalanceTimeout == p.RebalanceTimeout && m.Classic == p.Classic:
		return m, nil
	case !g.fits(env, m, p):
		return nil, roster.ErrFull
	case m == nil:
		m, reason = &Member{Acquired: map[ids.ShardID]int32{}}, roster.MemberJoined
	default:
		if m.Regex == p.Regex && !slices.Equal(m.Matched, p.Matched) {
			reason = roster.TopicsChanged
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
func (g *Group) fits(env *roster.Env, m *Member, p *Profile) bool {
	more := p.cost()
	var before []string
	if m != nil {
		more, before = more-m.cost(), m.names()
	} else if !env.Admits(g.members.Len()) {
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
func (g *Group) refresh(env *roster.Env) {
	current := g.Epoch == g.AssignmentEpoch
	if current && g.topics != nil && g.metadataVersion == env.MetadataVersion {
		return
	}
	if !current && g.awaitsMatches(env.Now) {
		return
	}
	g.topics, g.partitions, g.metadataVersion = map[string]roster.Topic{}, 0, env.MetadataVersion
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
		g.advanceEpoch(env.Now, roster.Event{Reason: roster.TopicsChanged})
	}
	g.TopicsHash, g.AssignmentEpoch = hash.Sum64(), g.Epoch
	for _, s := range assign(g.Assignor(), g.Members(), g.topics) {
		if !slices.Equal(s.member.Target, s.target) {
			s.member.Target = s.target
			g.members.Touch(s.member)
		}
	}
}

// Assignor returns the assignor that most members prefer.
func (g *Group) Assignor() string {
	votes := map[string]int{}
	for m := range g.members.All() {
		votes[m.Assignor]++
	}
	if votes[rangeAssignor] > votes[uniformAssignor] {
		return rangeAssignor
	}
	return uniformAssignor
}
