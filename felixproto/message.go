package felixproto

import (
	"bytes"
	"context"
	"errors"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
)

// handleMessage parses and dispatches a JSON request. An error ends the stream.
func (st *stream) handleMessage(ctx context.Context, payload []byte) error {
	if err := st.reserveDecodeMemory(payload); err != nil {
		return err
	}
	m, err := wire.ParseRequestWithout(payload, wire.FeatureExplicitShard&^st.features)
	if err != nil {
		return st.handleParseError(err)
	}
	if st.out == nil {
		return st.handleUniMessage(m)
	}
	switch m := m.(type) {
	case *wire.Publish:
		return st.pub.handleJSONPublish(&m.StreamScope, wire.MakePayloads(m.Payload), m.Key, m.Shard, m.RequestID, m.Ack)
	case *wire.PublishBatch:
		return st.pub.handleJSONPublish(&m.StreamScope, m.Payloads, m.Key, m.Shard, m.RequestID, m.Ack)
	case *wire.PublishIdempotent:
		return st.pub.handleIdempotentPublish(m)
	case *wire.PublishIf:
		return st.pub.handleConditionalPublish(m)
	case *wire.PublishOnce:
		return st.pub.handlePublishOnce(m)
	case *wire.ProducerInit:
		st.respond(st.sess.handleProducerInit(ctx, m))
	case *wire.Subscribe:
		st.respond(nil, st.handleSubscribe(m))
	case *wire.Topology:
		st.respond(st.sess.handleTopology())
	case *wire.StreamShards:
		st.respond(st.sess.handleStreamShards(m, st.features))
	case *wire.ShardOwners:
		st.handleShardOwners(ctx, m)
	case *wire.CacheShards:
		st.respond(st.sess.handleCacheShards(m, st.features))
	case *wire.CacheGet, *wire.CachePut, *wire.CacheDelete, *wire.CachePutIf, *wire.CacheDeleteIf,
		*wire.CounterGet, *wire.CounterAdd:
		st.handleCacheCalls(ctx, newCacheCall(m))
	case *wire.CacheWatch:
		st.respond(nil, st.handleCacheWatch(ctx, m))
	case *wire.Commit:
		return st.pub.handleCommit(m)
	case *wire.StateGet:
		st.respondToStateGet(ctx, m)
	case *wire.StreamRead:
		st.respondLarge(func(memory *budget.Reservation) (wire.Message, error) { return st.handleStreamRead(m, memory) })
	case *wire.OffsetForTime:
		st.respond(st.sess.handleOffsetForTime(ctx, m))
	case wire.GroupRequest:
		if st.c.s.opts.Queues == nil {
			return st.rejectUnsupported(&wire.Unsupported{RequestType: wire.TypeOf(m), RequestID: wire.RequestID(payload)})
		}
		st.handleQueueRequest(ctx, m)
	case wire.ScheduleRequest:
		if st.c.s.opts.Queues == nil {
			return st.rejectUnsupported(&wire.Unsupported{RequestType: wire.TypeOf(m), RequestID: wire.RequestID(payload)})
		}
		st.handleScheduleRequest(ctx, m)
	case *wire.ScheduleTopics:
		if st.c.s.opts.Queues == nil {
			return st.rejectUnsupported(&wire.Unsupported{RequestType: wire.TypeOf(m), RequestID: wire.RequestID(payload)})
		}
		st.handleScheduleTopics(ctx, m)
	case *wire.ShardInspect:
		st.respond(st.sess.handleShardInspect(m))
	case *wire.SubscriptionsList:
		st.respond(st.sess.handleSubscriptionsList(m))
	case *wire.Auth:
		st.replyError(invalidRequest("the stream is already authenticated"))
	case *wire.Extension:
		return st.rejectUnsupported(&wire.Unsupported{
			RequestType: wire.TypeOf(m), Extension: truncate(m.Name), RequestID: m.RequestID,
		})
	default:
		return st.rejectUnsupported(&wire.Unsupported{RequestType: wire.TypeOf(m), RequestID: wire.RequestID(payload)})
	}
	return nil
}

// memoryPerObject estimates the decoded size of a JSON object in an array, such as one change of a commit.
const memoryPerObject = 192

// reserveDecodeMemory adds the objects of a large request to the reservation of its frame.
func (st *stream) reserveDecodeMemory(payload []byte) error {
	if st.frames.reservation == nil {
		return nil
	}
	// Braces within strings count too, so limit the estimate to what the smallest valid objects could need.
	const minObjectBytes = len(`{"op":"delete","key":""}`)
	objects := min(bytes.Count(payload, []byte("{"))-1, len(payload)/minObjectBytes)
	if objects <= 0 {
		return nil
	}
	return st.reserveResponseMemory(st.frames.reservation, memoryPerObject*int64(objects))
}

// maxEchoedBytes limits a name that a response repeats without having validated it.
const maxEchoedBytes = 1 << 10

func truncate(name string) string { return name[:min(len(name), maxEchoedBytes)] }

// handleUniMessage handles a request on a unidirectional stream, where only publishes are allowed.
func (st *stream) handleUniMessage(m wire.Message) error {
	switch m := m.(type) {
	case *wire.Publish:
		return st.pub.handleJSONPublish(&m.StreamScope, wire.MakePayloads(m.Payload), m.Key, m.Shard, m.RequestID, m.Ack)
	case *wire.PublishBatch:
		return st.pub.handleJSONPublish(&m.StreamScope, m.Payloads, m.Key, m.Shard, m.RequestID, m.Ack)
	case *wire.PublishIdempotent:
		return st.pub.handleIdempotentPublish(m)
	}
	return errStop
}

// handleParseError responds to a malformed or unknown request. It returns an error if the stream must end.
func (st *stream) handleParseError(err error) error {
	var (
		unknown *wire.UnknownTypeError
		bad     *wire.DecodeError
	)
	switch {
	case errors.As(err, &unknown):
		return st.rejectUnsupported(&wire.Unsupported{RequestType: unknown.Type, RequestID: unknown.RequestID})
	case !errors.As(err, &bad) || bad.Action != wire.Continue || st.out == nil:
		return err
	}
	publish := bad.Type == "publish" || bad.Type == "publish_batch"
	if publish && !bad.Acked {
		return err // the client expects no ack, so end the stream with an error, as for a binary publish
	}
	st.c.s.metrics.countMalformed(bad.Fault.String())
	r := publishRequest{id: bad.RequestID.Value, expected: ids.NoOffset}
	switch {
	case publish:
		r.format = ackJSON
	case bad.Type == "publish_idempotent":
		r.format = ackIdempotent
	}
	if r.format != ackNone && bad.RequestID.Set {
		return st.pub.rejectPublish(&r, err)
	}
	st.replyError(err)
	return nil
}

// rejectUnsupported sends m if the client negotiated FeatureUnsupported, and ends the stream otherwise.
func (st *stream) rejectUnsupported(m *wire.Unsupported) error {
	st.c.s.metrics.unsupported.Inc()
	if st.out == nil || !st.features.Has(wire.FeatureUnsupported) {
		return errStop
	}
	st.reply(m)
	return nil
}
