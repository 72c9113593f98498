package consumer

import (
	"cmp"
	"slices"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// maxMatchAge limits how long a regex subscription ignores a change of permissions that is not in the metadata.
const maxMatchAge = 30 * time.Second

// Heartbeat is a ConsumerGroupHeartbeat request. Nil, empty-string and negative fields are unchanged since the
// member's last heartbeat. The group retains the strings.
type Heartbeat struct {
	roster.Client
	Epoch            int32
	RebalanceTimeout time.Duration
	Topics           []string
	Regex            *string
	Assignor         string
	Owned            *Partitions
	// Match must be set if Regex is, and should be set if Group.StaleRegex returns an expression.
	Match *Match
}

// Match is the result of evaluating a regex subscription.
type Match struct {
	Regex           string
	Topics          []string
	MetadataVersion uint64
}

// Response is the result of a successful heartbeat.
type Response struct {
	MemberID   string
	Epoch      int32
	Assignment *Partitions // nil if unchanged
}

// isFull reports whether r has all fields. Clients send them when they join and after any failed request.
func (r *Heartbeat) isFull() bool {
	return r.RebalanceTimeout >= 0 && (r.Topics != nil || r.Regex != nil) && r.Owned != nil
}

// Validate checks the rules that do not depend on the group.
func (r *Heartbeat) Validate() error {
	switch err := r.CheckHeartbeat(r.Epoch); {
	case err != nil:
		return err
	case r.Epoch == roster.JoinEpoch && (!r.isFull() || len(*r.Owned) > 0):
		return errcode.Newf(errcode.InvalidRequest,
			"joining requires a rebalance timeout, a subscription and an empty list of partitions")
	case r.Assignor != "" && r.Assignor != uniformAssignor && r.Assignor != rangeAssignor:
		return errAssignor
	}
	return nil
}

// profile returns m's profile with r's changes. m is nil for a new member.
func (r *Heartbeat) profile(m *Member) *Profile {
	p := Profile{Client: r.Client}
	if r.Epoch != roster.JoinEpoch {
		p = m.Profile
	}
	p.RackID, p.Assignor = cmp.Or(r.RackID, p.RackID), cmp.Or(r.Assignor, p.Assignor)
	if r.RebalanceTimeout >= 0 {
		p.RebalanceTimeout = r.RebalanceTimeout
	}
	if r.Topics != nil {
		p.Topics = sortedNames(r.Topics)
	}
	if r.Regex != nil {
		p.Regex = *r.Regex
	}
	if r.Match != nil && r.Match.Regex == p.Regex {
		p.Matched = sortedNames(r.Match.Topics)
	}
	return &p
}

// StaleRegex returns a member's regular expression if it should be evaluated again, and otherwise "".
func (g *Group) StaleRegex(now time.Time, metadataVersion uint64, id string) string {
	if m := g.members.Get(id); m != nil && (m.matchedVersion != metadataVersion || now.Sub(m.matchedAt) > maxMatchAge) {
		return m.Regex
	}
	return ""
}

// matchWait postpones the assignment of newly matched topics. Each member's expression is evaluated in its own
// heartbeat, with its own permissions, so the first member would otherwise receive all partitions and then lose most.
type matchWait struct {
	epoch           int32     // any other change to the group advances its epoch and so ends the wait
	metadataVersion uint64    // in which the first member matched the topics
	end             time.Time // earlier than the session timeout of a member that has crashed
}

// awaitsMatches reports whether the next assignment must wait for a member to evaluate its expression.
func (g *Group) awaitsMatches(now time.Time) bool {
	w := &g.matchWait
	if w.epoch != g.Epoch || !now.Before(w.end) {
		return false
	}
	for m := range g.members.All() {
		if m.Regex != "" && m.Epoch != roster.StaticLeaveEpoch && m.matchedVersion < w.metadataVersion {
			return true
		}
	}
	return false
}

// Heartbeat handles a request that has passed Validate.
func (g *Group) Heartbeat(env *roster.Env, r *Heartbeat) (Response, error) {
	res := Response{MemberID: r.ID, Epoch: r.Epoch}
	m, err := g.sender(r)
	switch {
	case err != nil:
		return res, err
	case r.Epoch == roster.LeaveEpoch:
		g.remove(env.Now, m, roster.MemberLeft)
		return res, nil
	case r.Epoch == roster.StaticLeaveEpoch:
		g.releaseRevoked(m)
		m.Epoch = roster.StaticLeaveEpoch
		g.members.Touch(m)
		g.renewSession(env, m)
		return res, nil
	}
	p := r.profile(m)
	postpone := r.Epoch != roster.JoinEpoch && m.onlyGainsMatches(&p.Subscription)
	assigned, waiting := g.Epoch == g.AssignmentEpoch, g.Epoch == g.matchWait.epoch
	if m, err = g.put(env, m, p); err != nil {
		return res, err
	}
	switch {
	case postpone && assigned:
		g.matchWait = matchWait{g.Epoch, r.Match.MetadataVersion, env.Now.Add(env.SessionTimeout / 4)}
	case postpone && waiting:
		g.matchWait.epoch = g.Epoch
	}
	if r.Match != nil {
		m.matchedAt, m.matchedVersion = env.Now, r.Match.MetadataVersion
	}
	if r.Epoch == roster.JoinEpoch {
		g.releaseRevoked(m) // also cancels the rebalance timeout of a replaced classic member
	}
	before := m.Assigned
	g.refresh(env)
	g.reconcile(env, m, r.Owned)
	g.renewSession(env, m)
	if res.Epoch = m.Epoch; r.isFull() || r.Epoch != m.Epoch || !slices.Equal(before, m.Assigned) {
		res.Assignment = new(m.Assigned)
	}
	return res, nil
}

// sender returns the member that r comes from or replaces, or nil for a new member.
func (g *Group) sender(r *Heartbeat) (*Member, error) {
	if r.Epoch == roster.JoinEpoch {
		return g.members.Joiner(&r.Client, func(m *Member) error {
			if m.Classic != nil { // a classic static member does not announce that it stops
				return nil
			}
			return roster.ErrUnreleased
		})
	}
	m, err := g.members.Find(r.ID, r.InstanceID)
	switch {
	case err != nil:
		return nil, err
	case m.Classic != nil:
		return nil, roster.ErrUnknownMember
	case !m.Accepts(r.Epoch, func() bool { return r.Owned != nil && len(r.Owned.Without(m.Assigned)) == 0 }):
		return nil, roster.ErrFencedEpoch
	}
	return m, nil
}

// Remove removes a member of either protocol. A static member can be identified by its instance ID alone.
func (g *Group) Remove(now time.Time, id, instance string) error {
	if m := g.members.Static(instance); m != nil && id == "" {
		id = m.ID
	}
	m, err := g.members.Find(id, instance)
	if err == nil {
		g.remove(now, m, roster.MemberLeft)
	}
	return err
}

// CheckEpoch returns an error unless epoch is the member's current epoch.
func (g *Group) CheckEpoch(id string, epoch int32) error {
	switch m := g.members.Get(id); {
	case m == nil:
		return roster.ErrUnknownMember
	case epoch == m.Epoch:
		return nil
	case m.Classic != nil:
		return errGeneration
	}
	return roster.ErrStaleEpoch
}

// CheckCommit validates an offset commit. A commit can race with a heartbeat, so an older epoch is accepted for
// partitions that the member has owned ever since (KIP-1251). classicOnly marks a request version without epochs.
func (g *Group) CheckCommit(id string, epoch int32, classicOnly bool, partitions []ids.ShardID) error {
	m := g.members.Get(id)
	switch {
	case epoch < 0 && g.members.Len() == 0:
		return nil
	case m != nil && m.Classic == nil && classicOnly:
		return roster.ErrCommitVersion
	case m == nil || m.Classic != nil || epoch >= m.Epoch:
		return g.CheckEpoch(id, epoch)
	}
	for _, p := range partitions {
		if !m.HeldSince(p, epoch) {
			return roster.ErrStaleEpoch
		}
	}
	return nil
}
