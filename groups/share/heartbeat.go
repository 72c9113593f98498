package share

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// MaxMemberIDBytes is the length of the longest member ID.
const MaxMemberIDBytes = 36

var (
	errUnknownMember = errcode.New(errcode.UnknownMember, "not a member of the group")
	errFencedEpoch   = errcode.New(errcode.FencedMemberEpoch, "wrong member epoch; rejoin the group")
	errFull          = errcode.New(errcode.GroupMaxSizeReached, "the group has reached its member or memory limit")
)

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
	case r.Epoch < consumer.LeaveEpoch:
		return errcode.Newf(errcode.InvalidRequest, "the member epoch must be at least -1")
	case r.Epoch == consumer.JoinEpoch && len(r.Topics) == 0:
		return errcode.Newf(errcode.InvalidRequest, "a joining member must subscribe to a topic")
	}
	return nil
}

// Heartbeat applies a valid request. If it returns an error, the group is unchanged.
func (g *Group) Heartbeat(env *consumer.Env, r *Heartbeat) (res consumer.Response, err error) {
	m := g.members[r.ID]
	switch {
	case r.Epoch == consumer.JoinEpoch:
		err = g.checkUsable()
	case m == nil:
		err = errUnknownMember
	case r.Epoch == consumer.LeaveEpoch:
		g.rebalance = m.event(consumer.MemberLeft)
		g.remove(m)
		return consumer.Response{MemberID: r.ID, Epoch: r.Epoch}, nil
	case r.Epoch != m.Epoch && r.Epoch != m.PreviousEpoch: // the member may have missed a response
		err = errFencedEpoch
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
		m.PreviousEpoch, m.Epoch, g.changed[m.ID] = r.Epoch, g.Epoch, true
	}
	res = consumer.Response{MemberID: m.ID, Epoch: m.Epoch}
	if r.Epoch != m.Epoch || r.Topics != nil {
		res.Assignment = new(g.Assignment(m.ID))
	}
	return res, nil
}

// update applies r's subscription to m, which is nil for a new member.
func (g *Group) update(env *consumer.Env, m *member, r *Heartbeat) (*member, error) {
	p, more := r.Profile, 0
	if m != nil {
		p.Topics, p.RackID, p.JoinedMs, more = m.Topics, cmp.Or(p.RackID, m.RackID), m.JoinedMs, -m.cost()
	} else if env.MaxMembers > 0 && len(g.members) >= env.MaxMembers {
		return nil, errFull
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
		return nil, errFull
	}
	if len(added) > 0 {
		g.Counts = maps.Collect(maps.All(g.Counts))
		for i, id := range added {
			g.Counts[id] = counts[i]
		}
	}
	g.addTopics(&g.Used, added)
	if m == nil || r.Epoch == consumer.JoinEpoch || !slices.Equal(m.Topics, p.Topics) {
		g.rebalance = p.event(consumer.SubscriptionChanged)
		if r.Epoch == consumer.JoinEpoch {
			g.rebalance.Reason = consumer.MemberJoined
		}
		m = g.put(&p)
	}
	return m, nil
}
