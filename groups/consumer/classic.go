package consumer

import (
	"cmp"
	"slices"
	"time"

	"github.com/felixlog/felix/groups/roster"
)

// Protocol is an assignment strategy that a classic member supports, with the member's metadata for it.
type Protocol struct {
	Name     string
	Metadata []byte
}

// Classic is the immutable state of a member that uses JoinGroup and SyncGroup during a migration. Its generation is
// its member epoch. It is never the leader, and it takes one reconciliation step each time it joins.
type Classic struct {
	SessionTimeout time.Duration
	Protocols      []Protocol // not empty
}

// Join adds or updates a classic member and returns its generation. isNew means that p.ID was generated for this
// request, which then replaces any member with the same instance ID.
func (g *Group) Join(env *roster.Env, p Profile, isNew bool, owned Partitions) (int32, error) {
	if p.InstanceID != "" && !isNew {
		if _, err := g.members.Find(p.ID, p.InstanceID); err != nil {
			return 0, err
		}
	}
	if g.CommonProtocol(p.Classic.Protocols) == "" {
		return 0, errProtocol
	}
	p.Topics = sortedNames(p.Topics)
	m, err := g.put(env, cmp.Or(g.members.Static(p.InstanceID), g.members.Get(p.ID)), &p)
	if err != nil {
		return 0, err
	}
	g.refresh(env)
	g.reconcile(env, m, &owned)
	m.synced, m.RebalanceEnd = false, env.Now.Add(m.RebalanceTimeout)
	g.renewSession(env, m)
	return m.Epoch, nil
}

// CommonProtocol returns the first of candidates that all classic members support, or "".
func (g *Group) CommonProtocol(candidates []Protocol) string {
	supporters := map[string]int{}
	for m := range g.members.All() {
		if m.Classic != nil {
			for _, p := range m.Classic.Protocols {
				supporters[p.Name]++
			}
		}
	}
	if i := slices.IndexFunc(candidates, func(p Protocol) bool { return supporters[p.Name] == g.classic }); i >= 0 {
		return candidates[i].Name
	}
	return ""
}

// Sync returns a classic member, whose Assigned set is the response to its SyncGroup request.
func (g *Group) Sync(env *roster.Env, id, instance string, generation int32) (*Member, error) {
	m, err := g.findClassic(id, instance, generation)
	if err != nil {
		return nil, err
	}
	if m.Epoch != g.Epoch && len(m.Revoking) == 0 {
		return nil, errRejoin
	}
	m.synced, m.RebalanceEnd = true, time.Time{}
	g.renewSession(env, m)
	return m, nil
}

// ClassicHeartbeat renews a classic member's session. It fails with RebalanceInProgress if the member can make
// progress by rejoining.
func (g *Group) ClassicHeartbeat(env *roster.Env, id, instance string, generation int32) error {
	m, err := g.findClassic(id, instance, generation)
	if err != nil {
		return err
	}
	g.refresh(env)
	m.synced = m.synced || m.RebalanceEnd.IsZero() // it may have synced with the previous coordinator
	if m.Epoch != g.Epoch || len(m.Revoking) > 0 || slices.ContainsFunc(m.Target, g.isFree) {
		if err = errRejoin; m.RebalanceEnd.IsZero() {
			m.RebalanceEnd = env.Now.Add(m.RebalanceTimeout)
		}
	}
	g.renewSession(env, m)
	return err
}

func (g *Group) findClassic(id, instance string, generation int32) (*Member, error) {
	m, err := g.members.Find(id, instance)
	if err != nil {
		return nil, err
	}
	if m.Classic == nil {
		return nil, roster.ErrUnknownMember
	}
	return m, g.CheckEpoch(id, generation)
}

// CanDowngrade reports whether only classic members remain and all have received their targets. They then share one
// generation, so converting the group fences none of them.
func (g *Group) CanDowngrade() bool {
	return g.classic == g.members.Len() && g.State() == roster.Stable &&
		!slices.ContainsFunc(g.Members(), func(m *Member) bool { return !m.synced })
}
