package felixproto

import (
	"cmp"
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// authorizeInspect checks that the caller has the node.view permission on the cluster. No other permission implies
// it.
func (sess *session) authorizeInspect() error {
	if !sess.identity.Grants.AllowedCluster(auth.NodeView) {
		sess.c.s.opts.Audit.Denied(sess.actor(), auth.NodeView.String(), "cluster:*")
		return &requestError{code: wire.CodeForbidden, message: "forbidden: needs node.view on cluster:*"}
	}
	return sess.checkTenantExists(sess.c.s.opts.Broker.Image())
}

// handleShardInspect returns this node's view of a shard, which may belong to any tenant.
func (sess *session) handleShardInspect(m *wire.ShardInspect) (wire.Message, error) {
	if err := sess.authorizeInspect(); err != nil {
		return nil, err
	}
	s := sess.c.s
	view := wire.ShardView{NodeID: s.opts.NodeID, Role: "none", Phase: "unassigned", Reason: "not_assigned_here"}
	image := s.opts.Broker.Image()
	var topic *metadata.Topic
	if m.Kind == wire.KindStream {
		topic = image.Topic(m.TenantID, m.Namespace, m.Name)
	} else if cache := image.Cache(m.TenantID, m.Namespace, m.Name); cache != nil {
		if topic = image.TopicByID(cache.ID); topic == nil {
			view.Shards, view.Detail = uint32(cache.Shards), "the cache gets its replicas when it is first used"
		}
	}
	if topic == nil {
		view.Detail = cmp.Or(view.Detail, "no such "+string(m.Kind))
		return &wire.ShardInspectInfo{RequestID: m.RequestID, View: view}, nil
	}
	view.Shards = uint32(len(topic.Partitions))
	if m.Shard >= view.Shards {
		return nil, invalidRequest("the " + string(m.Kind) + " has no such shard")
	}
	p := topic.Partitions[m.Shard]
	assignment := wire.ViewAssignment{Generation: uint64(max(p.Epoch, 0))}
	if n, ok := s.opts.Broker.Image().Node(p.Leader); ok {
		assignment.Leader = string(n.ID)
	}
	for _, r := range p.Replicas {
		if n, ok := s.opts.Broker.Image().Node(r); ok && r != p.Leader {
			assignment.Replicas = append(assignment.Replicas, string(n.ID))
		}
	}
	view.Assignment = wire.Some(assignment)
	if p.HasCopy(s.opts.Broker.Self()) {
		view.Role, view.Phase, view.Generation = "follower", "active", wire.Some(assignment.Generation)
	}
	if p.Leader == s.opts.Broker.Self() {
		view.Role, view.Reason = "leader", ""
		switch _, err := s.opts.Broker.Shard(topic, int32(m.Shard)); {
		case err == nil:
			view.Serving = true
		case broker.Holdable(err):
			view.Phase, view.Reason, view.Detail = "fencing", "fencing", errcode.ClientMessage(err)
		default:
			view.Phase, view.Reason, view.Detail = "failed", "failed", errcode.ClientMessage(err)
		}
	}
	for _, r := range s.opts.Broker.Status().Replicas() {
		if r.Shard == topic.Shard(int32(m.Shard)) {
			s.describeReplica(&view, &r, &p)
		}
	}
	return &wire.ShardInspectInfo{RequestID: m.RequestID, View: view}, nil
}

// describeReplica adds the progress of this node's replica, and of its followers, to view.
func (s *Server) describeReplica(view *wire.ShardView, r *broker.ReplicaStatus, p *metadata.Partition) {
	view.Tail, view.Committed = wire.Some(uint64(r.End)), wire.Some(uint64(r.HighWatermark))
	view.AcceptedGeneration, view.Detail = wire.Some(uint64(max(r.Epoch, 0))), cmp.Or(r.Reason, view.Detail)
	for _, f := range r.Followers {
		v := wire.ViewReplica{
			NodeID: s.owner(int32(f.Broker)).NodeID, Role: "follower", State: cmp.Or(f.Reason, "in_sync"),
			Lag: wire.Some(uint64(max(f.Lag, 0))), NextOffset: wire.Some(uint64(max(int64(r.End)-f.Lag, 0))),
		}
		if !slices.Contains(p.Replicas, f.Broker) {
			v.Role = "learner"
		}
		view.Replicas = append(view.Replicas, v)
	}
}

// Default and maximum page size for listing subscriptions.
const (
	defaultListLimit = 100
	maxListLimit     = 1000
)

// handleSubscriptionsList returns one page of this node's subscriptions, sorted by stream, shard and subscriber ID.
func (sess *session) handleSubscriptionsList(m *wire.SubscriptionsList) (wire.Message, error) {
	if err := sess.authorizeInspect(); err != nil {
		return nil, err
	}
	s := sess.c.s
	limit := defaultListLimit
	if m.Limit > 0 {
		limit = int(min(m.Limit, maxListLimit))
	}
	var all []wire.SubscriptionView
	now := s.opts.Now()
	for _, c := range s.connList() {
		for _, sub := range c.subscriptionList() {
			v := sub.view()
			v.AgeMillis = uint64(max(now.Sub(sub.startTime).Milliseconds(), 0))
			if matchesFilter(&m.Filter, &v) && (!m.Cursor.Set || compareCursors(cursorOf(&v), m.Cursor.Value) > 0) {
				all = append(all, v)
			}
		}
	}
	slices.SortFunc(all, func(a, b wire.SubscriptionView) int { return compareCursors(cursorOf(&a), cursorOf(&b)) })
	info := &wire.SubscriptionsListInfo{RequestID: m.RequestID, NodeID: s.opts.NodeID, Subscriptions: all}
	if len(all) > limit {
		info.Subscriptions = all[:limit]
		info.NextCursor = wire.Some(cursorOf(&all[limit-1]))
	}
	return info, nil
}

// cursorOf returns the pagination cursor that identifies v.
func cursorOf(v *wire.SubscriptionView) wire.SubscriptionCursor {
	return wire.SubscriptionCursor{StreamScope: v.StreamScope, Shard: v.Shard, SubscriberID: v.SubscriberID}
}

func compareCursors(a, b wire.SubscriptionCursor) int {
	return cmp.Or(strings.Compare(a.TenantID, b.TenantID), strings.Compare(a.Namespace, b.Namespace),
		strings.Compare(a.Stream, b.Stream),
		cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.SubscriberID, b.SubscriberID))
}

func matchesFilter(filter *wire.Opt[wire.SubscriptionFilter], v *wire.SubscriptionView) bool {
	f := &filter.Value
	return unsetOrEqual(f.TenantID, v.TenantID) && unsetOrEqual(f.Namespace, v.Namespace) &&
		unsetOrEqual(f.Stream, v.Stream) && unsetOrEqual(f.Shard, v.Shard) &&
		unsetOrEqual(f.Principal, v.Principal) && unsetOrEqual(f.Dropping, v.Dropped > 0)
}

func unsetOrEqual[T comparable](want wire.Opt[T], got T) bool { return !want.Set || want.Value == got }

// view describes the subscription for a subscriptions_list response.
func (sub *subscription) view() wire.SubscriptionView {
	status := sub.Status()
	v := wire.SubscriptionView{
		StreamScope: wire.StreamScope{TenantID: sub.Topic.Tenant, Namespace: sub.Topic.Namespace, Stream: sub.Topic.Name},
		Shard:       uint32(sub.ShardID.Partition), SubscriberID: sub.subscriberID, SubscriptionID: sub.ID,
		Connection: wire.Some(sub.ConnID), Peer: sub.Conn.RemoteAddr().String(), Principal: sub.owner.key.principal,
		Policy: "drop_new", Depth: uint64(status.QueuedBatches), Capacity: uint64(sub.Capacity),
		Dropped: status.Dropped, Tail: uint64(sub.Shard.Bounds().HighWatermark),
	}
	if sub.Topic.Durable {
		v.Position = wire.Some(uint64(status.Position))
	}
	return v
}
