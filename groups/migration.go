package groups

import (
	"cmp"
	"slices"
	"strings"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

var errCannotUpgrade = errcode.New(errcode.GroupIDNotFound,
	"groups: the classic group's members use a custom protocol or assignor; stop them before switching protocols")

// upgradeLocked converts e's classic group, which may be new or empty, to a consumer group that r joins. It also
// replaces an empty Streams group. If r is rejected, the group is unchanged.
func (s *shard) upgradeLocked(env *roster.Env, e *groupEntry, r *consumer.Heartbeat) (consumer.Response, error) {
	g, err := e.g.toConsumer(env)
	if err != nil {
		return consumer.Response{}, err
	}
	res, err := g.Heartbeat(env, r)
	if err != nil {
		return res, err
	}
	s.vacateLocked(e)
	e.consumer = g
	for _, m := range g.Members() {
		if m.Classic != nil {
			s.queueMemberLocked(e, m.ID, encodeConsumerMember(m))
		}
	}
	return res, nil
}

// toConsumer returns a consumer group with g's members. Its first step computes a new target assignment.
func (g *group) toConsumer(env *roster.Env) (*consumer.Group, error) {
	if 2*g.bytes > maxConsumerGroupBytes || g.size() > env.MaxMembers { // each subscription is stored raw and parsed
		return nil, ErrGroupFull
	}
	var members []*consumer.Member
	var reported []consumer.Partitions
	taken := map[ids.ShardID]bool{}
	claim := func(m *consumer.Member, list consumer.Partitions) {
		for _, p := range list {
			if !taken[p] {
				taken[p], m.Acquired[p], m.Assigned = true, m.Epoch, append(m.Assigned, p)
			}
		}
		m.Assigned = roster.NewSet(m.Assigned)
	}
	for _, old := range g.sortedMembers() {
		profile, owned, subscriptionOK := old.toProfile(env)
		assigned, assignmentOK := parseAssignment(env, old.assignment)
		if g.protocolType != consumerType || !subscriptionOK || !assignmentOK {
			return nil, errCannotUpgrade
		}
		if old.isNew {
			continue // it has no partitions, and may not know its ID
		}
		m := &consumer.Member{Profile: profile, Epoch: g.generation, Acquired: map[ids.ShardID]int32{}}
		claim(m, assigned)
		members, reported = append(members, m), append(reported, owned)
	}
	// During a cooperative rebalance, a member still has partitions that are in no assignment.
	for i, m := range members {
		claim(m, reported[i])
		m.Target = m.Assigned
	}
	// As in Kafka, the epoch continues from the generation, and a new group starts at 1. The first step always advances
	// it, even if it only replaces a static member, because the header has no hash of the topics yet.
	return consumer.Load(env, consumer.Header{Epoch: max(g.generation, 1), AssignmentEpoch: g.generation}, members)
}

// toProfile returns m's profile in a consumer group, and the partitions that it reported when it last joined.
func (m *member) toProfile(env *roster.Env) (p consumer.Profile, owned consumer.Partitions, ok bool) {
	topics, owned, ok := parseOwnership(env, m.protocols[0].Metadata)
	slices.Sort(topics)
	return consumer.Profile{
		Client: roster.Client{
			ID: m.id, InstanceID: m.instance, ClientID: m.clientID, ClientHost: m.clientHost,
		},
		Subscription:     consumer.Subscription{Topics: slices.Compact(topics)},
		RebalanceTimeout: max(m.rebalanceTimeout, fallbackRebalanceTimeout),
		Classic:          &consumer.Classic{SessionTimeout: m.sessionTimeout, Protocols: m.protocols},
	}, owned, ok
}

// downgradeLocked converts e's offsetGroup to a classic group. It must be empty, or a consumer group that can be
// downgraded.
func (s *shard) downgradeLocked(e *groupEntry) {
	var members []*consumer.Member
	now, rec := s.tx.Now(), &groupRecord{ProtocolType: consumerType}
	rec.Generation, rec.ChangedAt = e.offsetGroup().lastChange()
	if !e.empty() {
		members = e.consumer.Members()
		rec.Protocol = e.consumer.CommonProtocol(members[0].Classic.Protocols)
	}
	for _, m := range members {
		rec.Members = append(rec.Members, memberRecord{
			ID: m.ID, InstanceID: m.InstanceID, ClientID: m.ClientID, ClientHost: m.ClientHost,
			SessionTimeoutMs: millis(m.Classic.SessionTimeout), RebalanceTimeoutMs: millis(m.RebalanceTimeout),
			Assignment: s.c.encodeAssignment(m.Assigned),
		})
	}
	e.g = loadGroup(e.key, rec, &e.limits, now)
	for _, m := range members {
		e.g.setProtocols(e.g.byID[m.ID], m.Classic.Protocols)
	}
	s.dropAssignedLocked(e)
	s.queueGroupLocked(e)
	if len(members) > 0 {
		// A member must learn that it is the leader, which watches the topics for changes. No request is waiting, so
		// this step has no other effect than a log entry.
		var fx effects
		e.g.rebalance(now, roster.Event{Reason: "only classic members remain"}, &fx)
		s.c.logEvents(e.key, &fx)
	}
}

// joinConsumerLocked handles a JoinGroup request to a consumer group. If it returns an error, it does not call done.
func (s *shard) joinConsumerLocked(e *groupEntry, r *JoinRequest, done func(*JoinResult)) error {
	id := cmp.Or(strings.Clone(r.MemberID), newMemberID(r))
	switch {
	case r.ProtocolType != consumerType:
		return ErrInconsistentProtocol
	case len(id) > maxStoredName:
		return ErrUnknownMember
	case s.tx.CheckCapacity() != nil:
		return ErrNotAvailable
	case r.MemberID == "" && r.InstanceID == "" && r.RequireMemberID:
		s.tx.Defer(func() { done(&JoinResult{Err: ErrMemberIDRequired, Generation: -1, MemberID: id}) })
		return nil
	}
	m := member{
		id: id, instance: strings.Clone(r.InstanceID), clientID: strings.Clone(r.ClientID), clientHost: r.ClientHost,
		sessionTimeout: r.SessionTimeout, rebalanceTimeout: r.RebalanceTimeout, protocols: copyProtocols(r.Protocols),
	}
	env := s.c.consumerEnv(e, s.tx.Now())
	profile, owned, ok := m.toProfile(env)
	if !ok {
		return ErrInconsistentProtocol
	}
	profile.Topics = slices.DeleteFunc(profile.Topics, func(name string) bool { return !r.MayDescribe(name) })
	generation, err := e.consumer.Join(env, profile, r.MemberID == "", owned)
	if err != nil {
		return err
	}
	s.applyEffectsLocked(e, &effects{})
	s.tx.Reply(func(err error) {
		done(&JoinResult{
			Err: clientError(err), Generation: generation, MemberID: id,
			ProtocolType: consumerType, Protocol: m.protocols[0].Name,
		})
	})
	return nil
}

// syncConsumerLocked handles a SyncGroup request to a consumer group. If it returns an error, it does not call done.
func (s *shard) syncConsumerLocked(e *groupEntry, r *SyncRequest, done func(*SyncResult)) error {
	m, err := e.consumer.Sync(s.c.consumerEnv(e, s.tx.Now()), r.MemberID, r.InstanceID, r.Generation)
	if err != nil {
		return err
	}
	res := &SyncResult{
		ProtocolType: consumerType, Protocol: m.Classic.Protocols[0].Name, Assignment: s.c.encodeAssignment(m.Assigned),
	}
	s.applyEffectsLocked(e, &effects{})
	s.tx.Reply(func(err error) {
		if err != nil {
			res = &SyncResult{Err: clientError(err)}
		}
		done(res)
	})
	return nil
}
