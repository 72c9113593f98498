package felixproto

import (
	"cmp"
	"errors"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/internal/delivery"
	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/metadata"
)

// subscription is a delivery subscription plus the data needed for connection limits and inspection.
type subscription struct {
	*delivery.Subscription
	owner        *principalUsage
	subscriberID uint64 // unique within the server
	startTime    time.Time
	unguard      func()
}

// handleSubscribe opens an event stream and starts delivery. The response is sent before any event, so a long replay
// cannot use up the connection's flow-control window and block it.
func (st *stream) handleSubscribe(m *wire.Subscribe) error {
	topic, shard, err := st.sess.openShard(broker.StreamSubscribe, &m.StreamScope, m.Shard)
	if err != nil {
		return err
	}
	if shard.Term().CheckRead() != nil {
		return broker.ErrLeaseExpired
	}
	bounds := shard.Bounds()
	start, err := startOffset(m, bounds)
	if m.Start.Kind == wire.StartOffset {
		// A divergence also explains an offset in the future, so it takes precedence.
		err = cmp.Or(checkHistory(shard, m.History.Value, m.Start.Offset), err)
	}
	if err != nil {
		var outside *cursorError
		if errors.As(err, &outside) {
			outside.stream = topic.ID.String()
		}
		return st.sess.confirmCursorError(shard, err)
	}
	usage := st.sess.usage
	scope := metadata.Scope{Tenant: topic.Tenant, Namespace: topic.Namespace}
	id, err := st.c.reserveSubscription(usage, scope, m.SubscriptionID)
	if err != nil {
		return err
	}
	out, err := st.c.openEventStream(id)
	if err != nil {
		st.c.releaseSubscription(usage, id)
		return err
	}
	sub := &subscription{owner: usage, subscriberID: st.c.s.subscriptionIDs.Add(1), startTime: st.c.s.opts.Now()}
	params, resp := st.deliveryParams(sub, m, id, topic, shard), &wire.Subscribed{SubscriptionID: id}
	if m.History.Set {
		params.History, resp.History = delivery.NewHistoryFeed(shard)
	}
	sub.Subscription = st.c.s.delivery.NewSubscription(out, start, params)
	sub.unguard = st.sess.guardAccess(
		func(g *auth.Grants) bool {
			return g.Allowed(auth.StreamSubscribe, topic.Tenant, topic.Namespace, topic.Name)
		},
		func() { out.CancelWrite(streamNoError) },
	) // the client subscribes again and learns the reason
	if !st.c.addSubscription(sub) {
		sub.unguard()
		st.c.releaseSubscription(usage, id)
		out.CancelWrite(streamNoError)
		return delivery.ErrClosed
	}
	st.c.s.metrics.subscriptions.Inc()
	sub.TryJoin() // join before responding, so that the hub delivers everything published after the response
	resp.StreamID = topic.ID.String()
	if sub.Flags.Has(wire.FlagOffsets) {
		live := max(start, st.c.s.liveOffset(st.c.q.Context(), shard, bounds))
		resp.StartOffset, resp.LiveOffset = wire.Some(uint64(start)), wire.Some(uint64(live))
	}
	if m.QueueCapacity.Set {
		resp.QueueCapacity = wire.Some(uint32(sub.Capacity))
	}
	st.reply(resp)
	sub.Start()
	return nil
}

// deliveryParams derives a subscription's settings from the request and the stream's negotiated features.
func (st *stream) deliveryParams(
	sub *subscription, m *wire.Subscribe, id uint64, topic *metadata.Topic, shard *broker.Shard,
) delivery.Params {
	c := st.c // OnClose must not keep the request stream alive
	p := delivery.Params{
		ID: id, Conn: c.q, ConnID: c.id, Topic: topic, Shard: shard.CommittedNoWait(),
		ShardID: topic.Shard(int32(m.Shard)), Owner: st.owner(),
		Capacity: c.s.opts.QueueCapacity, OnClose: func() { c.removeSubscription(sub) },
	}
	if st.features.Has(wire.FeatureStreamDeleted) {
		p.Deleted = func() bool { return c.s.opts.Broker.Image().TopicByID(topic.ID) == nil }
	}
	if st.features.Has(wire.FeatureShardMoved) {
		p.Moved = func() *wire.ShardMoved { return c.s.shardMoved(shard.ID(), shard.Term().Ended()) }
	}
	if topic.Durable {
		p.Flags = st.flags & (wire.FlagOffsets | wire.FlagSkipped | wire.FlagTimestamps)
		p.NotifyLag = p.Flags.Has(wire.FlagOffsets) && st.features.Has(wire.FeatureSubscriptionLagged)
		// Without NotifyLag, events can be dropped silently, and progress would pass them.
		p.Progress = p.NotifyLag && p.Flags.Has(wire.FlagSkipped) && st.features.Has(wire.FeatureProgress)
	}
	if st.features.Has(wire.FeatureRecords) {
		p.Flags |= wire.FlagRecords
	}
	if m.QueueCapacity.Set {
		p.Capacity = min(max(int(m.QueueCapacity.Value), 1), max(maxQueueCapacity, c.s.opts.QueueCapacity))
	}
	return p
}

// openEventStream opens a subscription's unidirectional stream and writes the hello frame immediately, because clients
// do not accept the next event stream until they have read it.
func (c *conn) openEventStream(id uint64) (transport.SendStream, error) {
	out, err := c.q.OpenUniStream()
	if err != nil {
		if _, ok := errors.AsType[*transport.StreamLimitError](err); ok {
			return nil, limitExceeded("the client allows no more event streams")
		}
		if errors.Is(err, connlimit.ErrShareFull) {
			return nil, connectionShareError(err)
		}
		if errors.Is(err, transport.ErrNotConnected) {
			return nil, &requestError{code: wire.CodeOverloaded, message: err.Error() + ": the server may be out of sockets"}
		}
		return nil, errors.Join(delivery.ErrClosed, err)
	}
	if err := out.TryWriteAll(wire.AppendMessage(nil, &wire.EventStreamHello{SubscriptionID: id})); err != nil {
		out.CancelWrite(streamNoError)
		if errors.Is(err, transport.ErrWouldBlock) {
			return nil, limitExceeded("cannot open an event stream: the client's flow-control window is full")
		}
		return nil, errors.Join(delivery.ErrClosed, err)
	}
	return out, nil
}
