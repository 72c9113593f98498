package felixproto

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

var (
	errStaleRoute      = errcode.New(errcode.NotReady, "the shard's leader has not received the latest metadata")
	errForwardsDrained = errcode.New(errcode.NotReady, "the shard's leader is shutting down")
)

// forwardGate tracks the forwarded requests in flight, so that a shutdown can complete them.
type forwardGate struct {
	slots *semaphore.Weighted // of size math.MaxInt64; shutdown acquires all of them
	used  atomic.Bool
}

// drainForwards rejects further forwarded requests and waits for those in flight. It then keeps the connections open
// until the other nodes have had time to learn the new leaders, because the outcome of a write is unknown if its
// connection closes first.
func (s *Server) drainForwards(ctx context.Context) {
	if s.forwards.slots.Acquire(ctx, math.MaxInt64) == nil && s.forwards.used.Load() {
		linger(ctx, defaultCloseLinger, nil)
	}
}

// handleForward executes a request that another node has forwarded, and never forwards it again. The client's token
// authorizes the request. The identity of the forwarding node grants nothing.
func (s *Server) handleForward(ctx context.Context, _ ids.NodeID, req *forwardRequest) ([]forwardResult, error) {
	s.forwards.used.Store(true)
	if !s.forwards.slots.TryAcquire(1) {
		return nil, errForwardsDrained
	}
	defer s.forwards.slots.Release(1)
	var size int64
	for _, batch := range req.Batches {
		size += int64(len(batch))
	}
	if req.Cache != nil {
		size += int64(len(req.Cache.Key) + len(req.Cache.Value))
	}
	s.forwardMemory.Charge(size) // the transport limits the bytes in flight
	defer s.forwardMemory.Release(size)
	topic := s.opts.Broker.Image().TopicByID(req.Topic)
	if topic == nil || req.Partition < 0 || int(req.Partition) >= len(topic.Partitions) {
		return nil, errStaleRoute
	}
	switch p := &topic.Partitions[req.Partition]; {
	case req.Epoch > p.Epoch:
		return nil, errStaleRoute
	case req.Epoch < p.TermStart: // later epochs changed only the replica set
		return nil, &errcode.NotLeaderError{Leader: int32(p.Leader), Epoch: int32(p.Epoch)}
	}
	id, err := s.verify(ctx, req.Tenant, req.Token)
	switch {
	case err != nil:
		return nil, err
	case req.Cache != nil && len(req.Batches) == 0:
		return s.handleForwardedCacheCall(ctx, id, topic, req)
	case req.Cache == nil && len(req.Batches) == len(req.PayloadBytes) && len(req.Batches) <= maxForwardBodies:
		return s.handleForwardedPublishes(ctx, s.opts.Caller(id), topic, req)
	}
	return nil, errMalformedForward
}

// handleForwardedPublishes submits batches in order and waits for all of their results.
func (s *Server) handleForwardedPublishes(
	ctx context.Context, caller *broker.Caller, topic *cluster.Topic, req *forwardRequest,
) ([]forwardResult, error) {
	batches := req.Batches
	if topic.Internal || topic.Tenant != caller.Tenant ||
		!caller.Allowed(broker.StreamPublish, topic.Namespace, topic.Name) {
		return nil, errForbidden
	}
	shard, err := s.opts.Broker.AwaitShard(ctx, topic.Shard(req.Partition), time.Time{})
	if err != nil {
		return nil, err
	}
	results, done := make([]forwardResult, len(batches)), make(chan struct{}, len(batches))
	for i, batch := range batches {
		p := &broker.Publication{
			Caller: caller, Shard: shard, Bytes: req.PayloadBytes[i], Mode: broker.OnCommit, Expected: ids.NoOffset,
			Done: func(_ *broker.Publication, res broker.PublishResult) {
				results[i].Offset, results[i].Err = res.Offset, res.Err
				done <- struct{}{}
			},
		}
		checked, err := recordbatch.Validate(batch, recordbatch.ValidateOptions{LogAppendTime: true})
		if h := checked.Header; err != nil || h.IsControl() || h.IsTransactional() || checked.FixOffsets || p.Bytes < 0 {
			p.Done(p, broker.PublishResult{Err: errMalformedForward})
			continue
		}
		p.Batch, p.Records = s.opts.Pool.Get(len(batch)), int(checked.Header.RecordCount)
		p.Batch.Shrink(copy(p.Batch.Bytes(), batch))
		s.opts.Broker.Publish(p)
	}
	for range batches {
		select {
		case <-done:
		case <-ctx.Done():
			return nil, broker.ErrUnacknowledged
		}
	}
	return results, nil
}

func (s *Server) handleForwardedCacheCall(
	ctx context.Context, id *auth.Identity, topic *cluster.Topic, req *forwardRequest,
) ([]forwardResult, error) {
	f := req.Cache
	c := &cacheCall{
		Call: cache.Call{Request: cache.Request{
			Op: f.Op, Key: f.Key, Value: f.Value, TTL: f.TTL, Version: f.Version, Delta: f.Delta, MaxBytes: f.MaxBytes,
		}},
		scope: wire.CacheScope{TenantID: id.Tenant, Namespace: f.Namespace, Cache: f.Name},
	}
	c.locate(topic)
	switch named := s.opts.Broker.Image().Cache(id.Tenant, f.Namespace, f.Name); {
	case !c.allowedFor(id):
		return nil, errForbidden
	case named == nil || named.ID != topic.ID:
		return nil, errStaleRoute
	case c.shard.Partition != req.Partition || c.Op > cache.CounterAdd:
		return nil, errMalformedForward
	}
	if _, err := s.opts.Broker.AwaitShard(ctx, c.shard, time.Time{}); err != nil {
		return nil, err
	}
	r, err := s.runCacheCall(ctx, c)
	if err != nil {
		return nil, err
	}
	return []forwardResult{{
		Applied: r.Applied, Exists: r.Exists, Version: r.Version, Counter: r.Counter, NeedBytes: r.NeedBytes,
		Value: r.Value,
	}}, nil
}
