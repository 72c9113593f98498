package share

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// MaxMemberIDBytes is the length of the longest member ID.
const MaxMemberIDBytes = 36

// Heartbeat is a member's request. Topics may be unsorted, and is nil if it has not changed.
type Heartbeat struct {
	Profile
	// MayRead reports whether the sender may read a topic. It is called under a lock.
	MayRead func(ids.TopicID) bool
}

// Validate checks the parts of r that do not depend on the group.
func (r *Heartbeat) Validate() error {
	switch {
	case strings.TrimSpace(r.ID) == "" || len(r.ID) > MaxMemberIDBytes:
		return errcode.Newf(errcode.InvalidRequest, "the member ID must have 1 to %d bytes", MaxMemberIDBytes)
	case r.Epoch < roster.LeaveEpoch:
		return errcode.Newf(errcode.InvalidRequest, "the member epoch must be at least -1")
	case r.Epoch == roster.JoinEpoch && len(r.Topics) == 0:
		return errcode.Newf(errcode.InvalidRequest, "a joining member must subscribe to a topic")
	}
	return nil
}

// Heartbeat applies a valid request. If it returns an error, the group is unchanged.
func (g *Group) Heartbeat(env *roster.Env, r *Heartbeat) (res consumer.Response, err error) {
	m := g.members.Get(r.ID)
	switch {
	case r.Epoch == roster.JoinEpoch:
		err = g.checkUsable()
	case m == nil:
		err = roster.ErrUnknownMember
	case r.Epoch == roster.LeaveEpoch:
		g.rebalance = m.Event(roster.MemberLeft)
		g.remove(m)
		return consumer.Response{MemberID: r.ID, Epoch: r.Epoch}, nil
	case r.Epoch != m.Epoch && r.Epoch != m.PreviousEpoch: // the member may have missed a response
		err = roster.ErrFencedEpoch
	}
	if err == nil {
		m, err = g.update(env, m, r)
	}
	if err != nil {
		return res, err
	}
	g.renewSession(env, m)
	g.Refresh(env)
	if m.Epoch != g.Epoch {
		m.PreviousEpoch, m.Epoch = r.Epoch, g.Epoch
		g.members.Touch(m)
	}
	res = consumer.Response{MemberID: m.ID, Epoch: m.Epoch}
	if r.Epoch != m.Epoch || r.Topics != nil {
		res.Assignment = new(g.Assignment(m.ID))
	}
	return res, nil
}

// update applies r's subscription to m, which is nil for a new member.
func (g *Group) update(env *roster.Env, m *member, r *Heartbeat) (*member, error) {
	p, more := r.Profile, 0
	if m != nil {
		p.Topics, p.RackID, p.JoinedMs, more = m.Topics, cmp.Or(p.RackID, m.RackID), m.JoinedMs, -m.cost()
	} else if !env.Admits(g.members.Len()) {
		return nil, roster.ErrFull
	}
	if r.Topics != nil {
		p.Topics = slices.Clone(slices.Compact(slices.Sorted(slices.Values(r.Topics))))
	}
	// Subscribing needs only Describe. If that marked a topic as used, a member could make an administrator's deletion
	// of the group destroy a queue that the member cannot read.
	var added []ids.TopicID
	var counts []int32
	for _, name := range p.Topics {
		if t, ok := env.Topic(name); ok && !contains(g.Used, t.ID) && r.MayRead(t.ID) {
			added, counts = append(added, t.ID), append(counts, int32(t.Partitions))
		}
	}
	if more += p.cost() + topicCost*len(added); more > 0 && !env.Fits(g.Bytes(), more) {
		return nil, roster.ErrFull
	}
	if len(added) > 0 {
		g.Counts = maps.Collect(maps.All(g.Counts))
		for i, id := range added {
			g.Counts[id] = counts[i]
		}
	}
	g.addTopics(&g.Used, added)
	if m == nil || r.Epoch == roster.JoinEpoch || !slices.Equal(m.Topics, p.Topics) {
		g.rebalance = p.Event(roster.SubscriptionChanged)
		if r.Epoch == roster.JoinEpoch {
			g.rebalance.Reason = roster.MemberJoined
		}
		m = g.put(&p)
	}
	return m, nil
}
