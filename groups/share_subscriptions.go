package groups

import (
	"context"
	"time"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// subscriptionTimeout limits how long an unresponsive coordinator delays a share consumer's first fetch.
const subscriptionTimeout = 3 * time.Second

var subscriptionMethod = rpc.NewMethod[SubscriptionQuery, Subscription]("ShareGroups.Subscription", rpc.Control)

// SubscriptionQuery names a member of a share group, and a topic.
type SubscriptionQuery struct {
	Tenant        string
	Incarnation   uint64
	Group, Member string
	Topic         ids.TopicID
}

func (q SubscriptionQuery) key() Key { return Key{q.Tenant, q.Incarnation, q.Group} }

// Subscription has what a partition's leader needs to create a share group's queue. A field is 0 if it is unknown.
type Subscription struct {
	Partitions int   // of the topic when the group subscribed to it
	JoinedMs   int64 // Unix time when the member joined
}

// ServeSubscriptions lets every node call Remote.Subscription for the groups that c coordinates.
func (c *Coordinator) ServeSubscriptions(e *rpc.Endpoint) (stop func()) {
	return subscriptionMethod.Handle(e, func(_ context.Context, _ ids.NodeID, q SubscriptionQuery) (Subscription, error) {
		var s Subscription
		err := c.visitShare(q.key(), func(_ *shard, e *groupEntry) {
			s.Partitions = int(e.share.Counts[q.Topic])
			if m := e.share.Member(q.Member); m != nil {
				s.JoinedMs = m.JoinedMs
			}
		})
		if errcode.Of(err) == errcode.GroupIDNotFound { // as in Kafka, a fetch needs no group
			err = nil
		}
		return s, err
	})
}

// Remote reaches the coordinator of a group, which may be this node.
type Remote struct{ leader.Client }

// Subscription asks the coordinator of a share group. It fails if that is unavailable.
func (r Remote) Subscription(ctx context.Context, q SubscriptionQuery) (Subscription, error) {
	if r.Image().TopicByID(metadata.GroupsTopicID) == nil {
		return Subscription{}, nil // no coordinator has stored anything
	}
	ctx, cancel := context.WithTimeout(ctx, subscriptionTimeout)
	defer cancel()
	return leader.Call(ctx, r.Client, subscriptionMethod, ShardIDOf(q.key()), q)
}
