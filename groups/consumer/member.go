package consumer

import (
	"slices"
	"time"

	"github.com/felixlog/felix/groups/roster"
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

// Profile is the state that a member's own requests set.
type Profile struct {
	roster.Client
	Subscription
	RebalanceTimeout time.Duration
	Classic          *Classic // nil unless the member uses the classic protocol
}

func (p *Profile) cost() int {
	n := memberCost + p.TextBytes() + len(p.Regex)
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

// Member is a member of a group. Its exported fields are stored, except Session, and only its Group may change them.
type Member struct {
	Profile
	roster.Epochs
	roster.Holdings[ids.ShardID]
	roster.Session

	synced         bool      // a classic member is known to have finished its latest join
	matchedAt      time.Time // when Matched was computed
	matchedVersion uint64    // the metadata version that Matched was computed from
}

// reconcile moves m toward its target. owned is nil if the member did not report its partitions.
func (g *Group) reconcile(env *roster.Env, m *Member, owned *Partitions) {
	if g.reconciled(m) {
		return
	}
	if m.Reconcile(m, &roster.Step[ids.ShardID]{
		Epoch: g.AssignmentEpoch, Keep: m.Target, Owned: owned, RevokeBy: env.Now.Add(m.RebalanceTimeout),
		Take: g.take, Free: g.free,
	}) {
		g.members.Touch(m)
	}
}

func (g *Group) reconciled(m *Member) bool { return m.Reconciled(&m.Epochs, g.AssignmentEpoch) }

func (g *Group) isFree(p ids.ShardID) bool { return !g.owned[p] }

func (g *Group) take(p ids.ShardID) bool {
	free := g.isFree(p)
	g.owned[p] = true
	return free
}

func (g *Group) free(p ids.ShardID) { delete(g.owned, p) }

func (g *Group) releaseRevoked(m *Member) {
	if m.ReleaseRevoked(m, g.free) {
		g.members.Touch(m)
	}
}

// renewSession restarts m's session and schedules its next timeout.
func (g *Group) renewSession(env *roster.Env, m *Member) {
	timeout := env.SessionTimeout
	if m.Classic != nil {
		timeout = m.Classic.SessionTimeout
	}
	g.members.Renew(m, env.Now.Add(timeout))
}
