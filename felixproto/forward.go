package felixproto

import (
	"context"
	"errors"
	"time"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

// deposedGrace is the least time that a leader has to respond after it has been replaced.
const deposedGrace = 500 * time.Millisecond

var (
	errLeaderUnreachable = errcode.New(errcode.NoLeader, "the shard's leader is unreachable")
	errForwardUnknown    = errcode.New(errcode.Unacknowledged, "forwarded to the shard's leader, which did not respond")
	errTokenRejected     = &requestError{
		code: wire.CodeForbidden, reason: wire.ReasonTokenRejected,
		message: "the shard's leader rejected the token, which may have expired; authenticate again",
	}
)

// forward makes one attempt to execute req on the leader of shard id with the client's credential. It returns one
// result for each batch, or for the cache call.
func (st *stream) forward(
	ctx context.Context, id ids.ShardID, to *errcode.NotLeaderError, req *forwardRequest,
) ([]forwardResult, error) {
	req.Topic, req.Partition, req.Epoch = id.Topic, id.Partition, ids.LeaderEpoch(to.Epoch)
	req.Tenant, req.Token = st.sess.original.Tenant, st.sess.original.Token
	results, err := st.c.s.callLeader(ctx, id, ids.BrokerID(to.Leader), req)
	outcome, count := "responded", max(len(req.Batches), 1)
	switch {
	case errors.Is(err, rpc.ErrNotSent):
		outcome, err = "not_sent", errLeaderUnreachable
	case errors.Is(err, rpc.ErrNoResponse):
		outcome, err = "unknown", errForwardUnknown
	case errcode.Of(err) == errcode.AuthenticationFailed:
		err = errTokenRejected
	}
	st.c.s.metrics.forwards.WithLabelValues(outcome).Add(float64(count))
	if err == nil && len(results) != count {
		return nil, errForwardUnknown
	}
	return results, err
}

// callLeader sends a request to leader. It stops waiting soon after the leader is replaced, because it may be paused.
func (s *Server) callLeader(
	ctx context.Context, id ids.ShardID, leader ids.BrokerID, req *forwardRequest,
) ([]forwardResult, error) {
	node, ok := s.opts.Broker.Image().Node(leader)
	if !ok || node.Unreachable && !node.Stopping {
		return nil, rpc.ErrNotSent
	}
	ctx, cancel := context.WithTimeout(ctx, s.forwardTimeout())
	defer cancel()
	defer time.AfterFunc(deposedGrace, func() {
		defer cancel()
		for leading := true; leading && ctx.Err() == nil; {
			topic := s.opts.Broker.Image().TopicByID(id.Topic)
			leading = topic != nil && topic.Partitions[id.Partition].Leader == leader
			select {
			case <-ctx.Done():
			case <-time.After(deposedGrace):
			}
		}
	}).Stop()
	return forwardMethod.Call(ctx, s.opts.Peers, rpc.Target{ID: node.ID, Addr: node.PeerAddr}, req)
}

// forwardTimeout is how long the leader may take to hold and commit a forwarded request.
func (s *Server) forwardTimeout() time.Duration { return s.opts.Broker.HoldTime() + s.opts.AckTimeout }

// executeCacheCall runs c on the leader of its shard. Until the hold time ends, it repeats a call that was certainly
// not applied.
func (st *stream) executeCacheCall(ctx context.Context, c *cacheCall) (cache.Result, error) {
	s := st.c.s
	if !s.clustered() {
		return s.runCacheCall(ctx, c)
	}
	for arrived := s.opts.Now(); ; s.pauseBeforeReroute(arrived) {
		var res cache.Result
		_, err := s.opts.Broker.AwaitShard(ctx, c.shard, arrived)
		if err == nil {
			res, err = s.runCacheCall(ctx, c)
		} else if to, ok := s.otherLeader(err); ok {
			res, err = st.forwardCacheCall(ctx, c, to)
		}
		if c.Op.IsRead() && isUnconfirmed(err) {
			err = errLeaderUnreachable
		}
		if !isMisrouted(err) || !s.mayReroute(arrived) || ctx.Err() != nil {
			return res, asUnavailable(err)
		}
	}
}

// isUnconfirmed reports whether a request failed while it waited for another node.
func isUnconfirmed(err error) bool {
	kind := errcode.Of(err)
	return kind == errcode.Unacknowledged || kind == errcode.LeadershipLost || kind == errcode.QuorumTimeout
}

func (st *stream) forwardCacheCall(ctx context.Context, c *cacheCall, to *errcode.NotLeaderError) (cache.Result, error) {
	st.c.s.forwardMemory.Charge(int64(len(c.Value)))
	defer st.c.s.forwardMemory.Release(int64(len(c.Value)))
	results, err := st.forward(ctx, c.shard, to, &forwardRequest{Cache: &forwardedCacheCall{
		Namespace: c.scope.Namespace, Name: c.scope.Cache,
		Op: c.Op, Key: c.Key, Value: c.Value, TTL: c.TTL, Version: c.Version, Delta: c.Delta, MaxBytes: c.MaxBytes,
	}})
	if err != nil {
		return cache.Result{}, err
	}
	r := results[0]
	return cache.Result{
		Applied: r.Applied, Exists: r.Exists, Version: r.Version, Counter: r.Counter, NeedBytes: r.NeedBytes,
		Value: r.Value,
	}, nil
}
