package felixproto

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/internal/delivery"
	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// watchMemoryBytes estimates the goroutine stack and key that a watch needs beyond subscriptionMemoryBytes.
const watchMemoryBytes = 12 << 10

// watchProgressInterval is how often an idle watch is told that it has passed changes to other keys.
const watchProgressInterval = 5 * time.Second

// handleCacheWatch opens an event stream and starts a goroutine that delivers the watch's events.
func (st *stream) handleCacheWatch(ctx context.Context, m *wire.CacheWatch) error {
	w, shard, err := st.sess.openWatch(ctx, m, st.features.Has(wire.FeatureProgress))
	if err != nil {
		return err
	}
	c, usage, owner := st.c, st.sess.usage, st.owner()
	id, err := c.reserveSubscription(usage, metadata.Scope{Tenant: owner.Tenant, Namespace: m.Namespace}, m.SubscriptionID)
	if err != nil {
		w.Close()
		return err
	}
	usage.memory.Charge(watchMemoryBytes)
	release := func() {
		w.Close()
		usage.memory.Release(watchMemoryBytes)
		c.releaseSubscription(usage, id)
	}
	out, err := c.openEventStream(id)
	if err != nil {
		release()
		return err
	}
	resp := &wire.CacheWatchStarted{SubscriptionID: id, ResumeOffset: uint64(w.ResumeOffset), Resnapshot: w.Resnapshot}
	if m.Retained {
		resp.RetainedCount = wire.Some(uint64(w.SnapshotCount))
	}
	var history *delivery.HistoryFeed
	if m.History.Set {
		history, resp.History = delivery.NewHistoryFeed(shard)
		resp.CacheID = shard.ID().Topic.String()
	}
	st.reply(resp)
	notifyMoved := st.features.Has(wire.FeatureShardMoved)
	unguard := st.sess.guardAccess(func(g *auth.Grants) bool { return mayWatch(g, m) },
		func() { out.CancelWrite(streamNoError) })
	if !c.s.tasks.start(func() {
		defer release()
		defer unguard()
		c.deliverWatch(owner, id, w, history, out, notifyMoved)
	}) {
		unguard()
		release()
		out.CancelWrite(streamNoError)
	}
	return nil
}

func mayWatch(g *auth.Grants, m *wire.CacheWatch) bool {
	allowed := g.AllowedCacheKey
	if m.Prefix.Set {
		allowed = g.AllowedCachePrefix
	}
	return allowed(auth.CacheRead, m.TenantID, m.Namespace, m.Cache, m.Key.Or(m.Prefix.Value))
}

// openWatch authorizes and starts a watch.
func (sess *session) openWatch(
	ctx context.Context, m *wire.CacheWatch, progress bool,
) (*cache.Watch, *broker.Shard, error) {
	r := cache.WatchRequest{Key: m.Key.Or(m.Prefix.Value), Prefix: m.Prefix.Set, From: ids.NoOffset, Retained: m.Retained}
	if m.FromOffset.Set {
		r.From = clampOffset(m.FromOffset.Value)
	}
	if progress {
		r.ProgressInterval = watchProgressInterval
	}
	if !mayWatch(sess.identity.Grants, m) {
		return nil, nil, sess.deny(auth.CacheRead.String(), cacheObject(m.CacheScope))
	}
	topic, err := sess.cacheTopic(ctx, m.CacheScope)
	if err != nil {
		return nil, nil, err
	}
	shard := int32(m.Shard.Value)
	switch {
	case !r.Prefix:
		shard = broker.Route(topic, []byte(r.Key), true)
	case !m.Shard.Set && len(topic.Partitions) > 1:
		return nil, nil, invalidRequest("the cache has several shards, so a prefix watch must name one")
	case int64(m.Shard.Value) >= int64(len(topic.Partitions)):
		return nil, nil, invalidRequest("the cache has no such shard")
	}
	led, err := sess.c.s.opts.Router.LeaderShard(sess.c.q.Context(), topic, shard)
	if err != nil {
		return nil, nil, err
	}
	if err := checkHistory(led, m.History.Value, m.FromOffset.Value); err != nil {
		return nil, nil, sess.confirmCursorError(led, err)
	}
	table, err := sess.c.s.opts.Caches.Table(topic.Shard(shard), topic.Durable)
	if err != nil {
		return nil, nil, err
	}
	w, err := table.Watch(ctx, r)
	if outside, ok := errors.AsType[*errcode.RangeError](err); ok && outside.Requested > outside.End {
		err = &cursorError{reason: wire.CursorInFuture, requested: m.FromOffset.Value, available: ids.Offset(outside.End)}
	}
	return w, led, sess.confirmCursorError(led, err)
}

// deliverWatch writes events to out until the watch or the stream ends. A failure resets the stream, so that the
// client cannot mistake it for a complete history.
func (c *conn) deliverWatch(
	owner budget.Owner, id uint64, w *cache.Watch, history *delivery.HistoryFeed, out transport.SendStream,
	notifyMoved bool,
) {
	var err error
	for err == nil {
		err = c.deliverWatchPage(owner, w, history, out)
	}
	next, resumable := w.Position()
	if lagged, ok := errors.AsType[*cache.LaggedError](err); ok {
		_, err = out.Write(wire.AppendMessage(nil, &wire.CacheWatchLagged{ResumeFrom: uint64(lagged.ResumeFrom)}))
	} else if c.s.opts.Broker.Image().TopicByID(w.Shard().Topic) == nil {
		// After a reset, the client could resume at its old offset in a new cache with the same name.
		_, err = out.Write(wire.AppendMessage(nil, &wire.Error{Failure: c.s.failureOf(errNoCache)}))
	} else if moved := c.s.shardMoved(w.Shard(), w.Ended()); moved != nil && resumable && notifyMoved {
		moved.SubscriptionID, moved.ResumeFrom = id, wire.Some(uint64(next))
		if err = history.Update(out.Write); err == nil { // next may follow changes to other keys in a newer epoch
			_, err = out.Write(wire.AppendMessage(nil, moved))
		}
	}
	if err != nil || out.Close() != nil {
		out.CancelWrite(streamNoError)
	}
}

func (c *conn) deliverWatchPage(
	owner budget.Owner, w *cache.Watch, history *delivery.HistoryFeed, out transport.SendStream,
) error {
	size, err := w.Wait(out.Context())
	if err != nil {
		return err
	}
	var frame []byte
	if size > 0 {
		frame = w.ReadEncoded(smallResponseBytes)
	} else {
		next, _ := w.Position()
		frame = wire.AppendMessage(nil, &wire.CacheWatchProgress{ResumeFrom: uint64(next)})
	}
	if frame != nil {
		if err = history.Update(out.Write); err == nil {
			_, err = out.Write(frame)
		}
		return err
	}
	memory := &budget.Reservation{Owner: owner, Conn: c.id, OnStall: func() { out.CancelWrite(streamNoError) }}
	defer c.s.frameMemory.Release(memory)
	if err := c.s.frameMemory.Acquire(out.Context(), memory, memoryPerPayloadByte*size); err != nil {
		return err
	}
	var frames []byte
	err = w.Read(out.Context(), func(e cache.Event) {
		if frame := w.Encode(e, encodeCacheEvent); frames == nil {
			frames = slices.Clip(frame) // shared, so an append must copy it
		} else {
			frames = append(frames, frame...)
		}
	})
	if err != nil {
		return err
	}
	memory.Transferring.Store(true)
	if err := history.Update(out.Write); err != nil {
		return err
	}
	c.s.frameMemory.Resize(memory, int64(len(frames)))
	for chunk := range slices.Chunk(frames, maxWriteBytes) {
		if _, err := out.Write(chunk); err != nil {
			return err
		}
		memory.Progress.Add(int64(len(chunk)))
	}
	return nil
}

func encodeCacheEvent(e cache.Event) []byte {
	return wire.AppendMessage(nil, &wire.CacheEvent{
		Key: e.Key, Value: e.Value, Offset: uint64(e.Offset), ExpiresAtMillis: uint64(e.Expires), Version: e.Version,
	})
}
