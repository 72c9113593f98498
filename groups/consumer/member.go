package consumer

import (
	"slices"
	"time"

	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/ids"
)

// Estimates, in bytes, of fixed memory overheads. They also exceed the encoded sizes.
const (
	memberCost    = 768
	nameCost      = 32
	partitionCost = 160
)

// Subscription is the part of a member that determines the target assignment. Its slices are sorted and immutable.
type Subscription struct {
	Topics   []string
	Regex    string
	Matched  []string // the topics that match Regex and that the member may describe
	Assignor string   // "" for no preference
}

func (s *Subscription) equal(o *Subscription) bool {
	return s.Regex == o.Regex && s.Assignor == o.Assignor && slices.Equal(s.Topics, o.Topics) &&
		slices.Equal(s.Matched, o.Matched)
}

// onlyGainsMatches reports whether next is s with more matched topics. The loss of a topic is never postponed, because
// the member may have lost its permission.
func (s *Subscription) onlyGainsMatches(next *Subscription) bool {
	lost := func(name string) bool {
		_, kept := slices.BinarySearch(next.Matched, name)
		return !kept
	}
	return len(next.Matched) > len(s.Matched) && s.Regex == next.Regex && s.Assignor == next.Assignor &&
		slices.Equal(s.Topics, next.Topics) && !slices.ContainsFunc(s.Matched, lost)
}

func (s *Subscription) names() []string {
	if len(s.Matched) == 0 {
		return s.Topics
	}
	return sortedNames(slices.Concat(s.Topics, s.Matched))
}

func sortedNames(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// Client identifies a member and the process that runs it.
type Client struct {
	ID, InstanceID, RackID, ClientID, ClientHost string
}

// Profile is the state that a member's own requests set.
type Profile struct {
	Client
	Subscription
	RebalanceTimeout time.Duration
	Classic          *Classic // nil unless the member uses the classic protocol
}

func (p *Profile) cost() int {
	n := memberCost + len(p.ID) + len(p.InstanceID) + len(p.RackID) + len(p.ClientID) + len(p.ClientHost) + len(p.Regex)
	for _, name := range slices.Concat(p.Topics, p.Matched) {
		n += nameCost + len(name)
	}
	if p.Classic != nil {
		for _, protocol := range p.Classic.Protocols {
			n += 2*nameCost + len(protocol.Name) + len(protocol.Metadata)
		}
	}
	return n
}

// Member is a member of a group. Its exported fields are stored, and only its Group may change them.
type Member struct {
	Profile
	Epoch, PreviousEpoch       int32
	Target, Assigned, Revoking Partitions
	// Acquired has the epoch in which the member received each partition in Assigned and Revoking.
	Acquired map[ids.ShardID]int32

	rebalanceEnd   time.Time // when it must have revoked, rejoined or synced; zero if nothing is due
	timeout        deadline.Entry[Member]
	synced         bool      // a classic member is known to have finished its latest join
	matchedAt      time.Time // when Matched was computed
	matchedVersion uint64    // the metadata version that Matched was computed from
}

// reconcile moves m toward its target. owned is nil if the member did not report its partitions.
func (g *Group) reconcile(env *Env, m *Member, owned *Partitions) {
	mayOwn := func(s Partitions) bool { return len(s) > 0 && (owned == nil || slices.ContainsFunc(s, owned.contains)) }
	if g.reconciled(m) || mayOwn(m.Revoking) {
		return
	}
	g.releaseRevoked(m)
	if m.Revoking = m.Assigned.without(m.Target); len(m.Revoking) > 0 {
		m.Assigned, g.changed[m.ID] = m.Assigned.without(m.Revoking), true
		if mayOwn(m.Revoking) {
			m.rebalanceEnd = env.Now.Add(m.RebalanceTimeout)
			return
		}
		g.releaseRevoked(m)
	}
	if m.Epoch != g.AssignmentEpoch {
		m.PreviousEpoch, m.Epoch, g.changed[m.ID] = m.Epoch, g.AssignmentEpoch, true
	}
	if free := g.acquirable(m); len(free) > 0 {
		for _, p := range free {
			g.owned[p], m.Acquired[p] = true, m.Epoch
		}
		m.Assigned, g.changed[m.ID] = NewPartitions(append(free, m.Assigned...)), true
	}
}

func (g *Group) reconciled(m *Member) bool {
	return m.Epoch == g.AssignmentEpoch && len(m.Revoking) == 0 && len(m.Assigned) == len(m.Target)
}

// acquirable returns the partitions in m's target that have no owner.
func (g *Group) acquirable(m *Member) (free Partitions) {
	for _, p := range m.Target {
		if !g.owned[p] {
			free = append(free, p)
		}
	}
	return free
}

func (g *Group) releaseRevoked(m *Member) {
	for _, p := range m.Revoking {
		delete(g.owned, p)
		delete(m.Acquired, p)
		g.changed[m.ID] = true
	}
	m.Revoking, m.rebalanceEnd = nil, time.Time{}
}

// renewSession restarts m's session and schedules its next timeout.
func (g *Group) renewSession(env *Env, m *Member) {
	next := env.Now.Add(env.SessionTimeout)
	if m.Classic != nil {
		next = env.Now.Add(m.Classic.SessionTimeout)
	}
	if !m.rebalanceEnd.IsZero() && m.rebalanceEnd.Before(next) {
		next = m.rebalanceEnd
	}
	g.timeouts.Set(m, &m.timeout, next)
}
