package felixproto

import (
	"context"
	"errors"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// message serves a JSON request. An error ends the stream.
func (st *stream) handleMessage(ctx context.Context, payload []byte) error {
	m, err := wire.ParseRequestWithout(payload, wire.FeatureExplicitShard&^st.features)
	if err != nil {
		return st.handleParseError(err)
	}
	if st.out == nil {
		return st.handleUniMessage(m)
	}
	switch m := m.(type) {
	case *wire.Publish:
		return st.handleJSONPublish(&m.StreamScope, wire.MakePayloads(m.Payload), m.Key, m.Shard, m.RequestID, m.Ack)
	case *wire.PublishBatch:
		return st.handleJSONPublish(&m.StreamScope, m.Payloads, m.Key, m.Shard, m.RequestID, m.Ack)
	case *wire.PublishIdempotent:
		return st.handleIdempotentPublish(m)
	case *wire.PublishIf:
		return st.handleConditionalPublish(m)
	case *wire.ProducerInit:
		st.respond(st.handleProducerInit(ctx, m))
	case *wire.Subscribe:
		st.respond(nil, st.handleSubscribe(m))
	case *wire.Topology:
		st.respond(st.handleTopology())
	case *wire.StreamShards:
		st.respond(st.handleStreamShards(m))
	case *wire.ShardOwners:
		st.respond(st.handleShardOwners(m))
	case *wire.CacheShards:
		st.respond(st.handleCacheShards(m))
	case *wire.Commit:
		return st.handleCommit(m)
	case *wire.StateGet:
		value, err := st.handleStateGet(ctx, m)
		if err != nil || len(value.Value) <= smallResponseBytes {
			st.respond(value, err)
			break
		}
		st.respondLarge(func(memory *largeFrame) (wire.Message, error) {
			return value, st.reserveResponseMemory(memory, memoryPerPayloadByte*int64(len(value.Value)))
		})
	case *wire.StreamRead:
		st.respondLarge(func(memory *largeFrame) (wire.Message, error) { return st.handleStreamRead(m, memory) })
	case *wire.OffsetForTime:
		st.respond(st.handleOffsetForTime(ctx, m))
	case *wire.ShardInspect:
		st.respond(st.handleShardInspect(m))
	case *wire.SubscriptionsList:
		st.respond(st.handleSubscriptionsList(m))
	case *wire.Auth:
		st.replyError(invalidRequest("the stream has authenticated already"))
	case *wire.Extension:
		return st.rejectUnsupported(&wire.Unsupported{RequestType: wire.TypeOf(m), Extension: m.Name, RequestID: m.RequestID})
	default:
		// Caches and queue groups are known to the codec and not served: none of their features is advertised.
		return st.rejectUnsupported(&wire.Unsupported{RequestType: wire.TypeOf(m), RequestID: wire.RequestID(payload)})
	}
	return nil
}

// oneWay serves what may come on a client's unidirectional stream: publishes, and nothing is answered.
func (st *stream) handleUniMessage(m wire.Message) error {
	switch m := m.(type) {
	case *wire.Publish:
		return st.handleJSONPublish(&m.StreamScope, wire.MakePayloads(m.Payload), m.Key, m.Shard, m.RequestID, m.Ack)
	case *wire.PublishBatch:
		return st.handleJSONPublish(&m.StreamScope, m.Payloads, m.Key, m.Shard, m.RequestID, m.Ack)
	case *wire.PublishIdempotent:
		return st.handleIdempotentPublish(m)
	}
	return errStop
}

// notUnderstood answers a message that is malformed or of an unknown type.
func (st *stream) handleParseError(err error) error {
	var (
		unknown *wire.UnknownTypeError
		bad     *wire.DecodeError
	)
	switch {
	case errors.As(err, &unknown):
		return st.rejectUnsupported(&wire.Unsupported{RequestType: unknown.Type, RequestID: unknown.RequestID})
	case !errors.As(err, &bad) || bad.Verdict != wire.Continue || st.out == nil:
		return err
	}
	publish := bad.Type == "publish" || bad.Type == "publish_batch"
	if publish && !bad.Acked {
		return err // no answer was asked for: as in the binary form, the stream ends with an error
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
		return st.rejectPublish(&r, err)
	}
	st.replyError(err)
	return nil
}

// unsupported answers a request that is not served, to a client that knows of such answers; to any other the stream's end is the answer.
func (st *stream) rejectUnsupported(m *wire.Unsupported) error {
	st.c.s.metrics.unsupported.Inc()
	if st.out == nil || !st.features.Has(wire.FeatureUnsupported) {
		return errStop
	}
	st.reply(m)
	return nil
}

// answerWith writes a request's answer, or why there is none. The stream goes on either way.
func (st *stream) respond(m wire.Message, err error) {
	if err != nil {
		m = st.errorResponse(markReadRetryable(err))
	}
	if m != nil {
		st.reply(m)
	}
}

// refusalMessage is how a request that only the shard's owner serves is refused.
func (st *stream) errorResponse(err error) wire.Message {
	var (
		leader *errcode.NotLeaderError
		cursor *cursorError
	)
	switch {
	case errors.As(err, &cursor):
		return &wire.SubscribeCursorError{
			Reason: cursor.reason, Requested: cursor.requested, Available: uint64(cursor.available), StreamID: cursor.stream,
		}
	case errors.As(err, &leader) && leader.Leader != int32(ids.NoBroker) && st.features.Has(wire.FeatureRedirect):
		owner := st.c.s.owner(leader.Leader)
		owner.Generation = uint64(max(leader.Epoch, 0))
		return &wire.NotLeader{Owner: owner}
	}
	return &wire.Error{Failure: st.failure(err)}
}
