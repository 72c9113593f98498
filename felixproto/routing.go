package felixproto

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// syncTimeout limits one request for fresh metadata before a name is reported as unknown.
const syncTimeout = 500 * time.Millisecond

// clustered reports whether the node can reach other nodes.
func (s *Server) clustered() bool { return s.opts.Peers != nil }

// freshImage returns metadata that includes the changes just made through other nodes. If the controllers are
// unreachable, it returns the local metadata.
func (s *Server) freshImage() *cluster.Image {
	if s.clustered() && s.opts.SyncMetadata != nil {
		// Callers share round trips. One that is already in progress may be too old, so wait for a second.
		for seen := s.syncs.Load(); s.syncs.Load()-seen < 2; {
			_, _, _ = s.syncGroup.Do("", func() (any, error) { // clients retry not_found
				defer s.syncs.Add(1)
				ctx, cancel := context.WithTimeout(context.Background(), syncTimeout)
				defer cancel()
				return nil, s.opts.SyncMetadata(ctx)
			})
		}
	}
	return s.opts.Broker.Image()
}

// leaderShard returns a shard that this node leads. It waits while the node takes over or hands over the shard.
func (st *stream) leaderShard(topic *cluster.Topic, partition int32) (*broker.Shard, error) {
	shard, err := st.c.s.opts.Broker.Shard(topic, partition)
	if !broker.Holdable(err) {
		return shard, err
	}
	if st.c.s.isNextLeader(&topic.Partitions[partition]) {
		// The previous leader may have redirected the client here, and clients give up when they are sent back.
		st.c.s.freshImage()
	}
	return st.c.s.opts.Broker.AwaitShard(st.c.q.Context(), topic.Shard(partition), time.Time{})
}

// isNextLeader reports whether p's leadership is due to be handed over to this node.
func (s *Server) isNextLeader(p *cluster.Partition) bool {
	self, planned := s.opts.Broker.Self(), p.Target()
	if len(planned) == 0 {
		planned = p.Replicas
	}
	return p.Leader != self && slices.Index(planned, self) == 0
}

// awaitRedirect handles the error of a request that had already found its shard. If a handover rejected the request,
// it waits for the successor and returns a redirect. Otherwise it returns err.
func (s *Server) awaitRedirect(ctx context.Context, id ids.ShardID, err error) error {
	if broker.Holdable(err) {
		if _, moved := s.opts.Broker.AwaitShard(ctx, id, time.Time{}); moved != nil {
			return moved
		}
	}
	return err
}

// otherLeader returns the details of err if it means that nothing was applied because another node leads the shard.
// The error of a failed commit can also wrap a NotLeaderError, but its outcome is unknown.
func (s *Server) otherLeader(err error) (*errcode.NotLeaderError, bool) {
	e, ok := errors.AsType[*errcode.NotLeaderError](err)
	return e, ok && errcode.Of(err) == errcode.NotLeader && e.Leader != int32(ids.NoBroker) &&
		e.Leader != int32(s.opts.Broker.Self())
}

// redirectOf is like otherLeader, but describes the leader for a client. It returns false if that leader is down.
func (s *Server) redirectOf(err error) (wire.Owner, bool) {
	e, ok := s.otherLeader(err)
	if !ok || s.opts.Broker.IsDown(ids.BrokerID(e.Leader)) {
		return wire.Owner{}, false
	}
	owner := s.owner(e.Leader)
	owner.Generation = uint64(max(e.Epoch, 0))
	return owner, true
}

// isMisrouted reports whether err means that nothing was applied, and that the shard may soon have a reachable leader.
func isMisrouted(err error) bool {
	return broker.Holdable(err) || errors.Is(err, errLeaderUnreachable)
}

// mayReroute reports whether a request that arrived at the given time is still within the hold time.
func (s *Server) mayReroute(arrived time.Time) bool {
	return s.opts.Now().Sub(arrived) < s.opts.Broker.HoldTime()
}

// pauseBeforeReroute waits for a leadership change. The change may have happened already, or it may be the leader whose
// metadata is out of date, so the wait is limited to a fraction of the time since the request arrived.
func (s *Server) pauseBeforeReroute(arrived time.Time) {
	select {
	case <-s.opts.Broker.LeadershipChanged():
	case <-time.After(min(time.Millisecond+s.opts.Now().Sub(arrived)/8, defaultRetryAfter)):
	}
}

// asUnavailable replaces a redirect, which is not a valid response to a request that servers forward.
func asUnavailable(err error) error {
	if errcode.Of(err) == errcode.NotLeader {
		return broker.ErrMoving
	}
	return err
}

// shardMoved returns the final message for a subscription or watch whose term ended with cause. It returns nil if the
// term has not ended, or has ended for a reason other than a leadership change.
func (s *Server) shardMoved(id ids.ShardID, cause error) *wire.ShardMoved {
	topic := s.opts.Broker.Image().TopicByID(id.Topic)
	if topic == nil || !broker.Holdable(cause) {
		return nil
	}
	next, _ := s.redirectOf(cause)
	return &wire.ShardMoved{
		NodeID: next.NodeID, Addr: next.Addr,
		Generation: max(next.Generation, uint64(max(topic.Partitions[id.Partition].Epoch, 0))),
	}
}

// confirmCursorError returns err, unless it reports a future or diverged offset and this node cannot confirm that it
// still leads the shard. Clients treat that as a loss, but a deposed leader merely lacks the newest records.
func (st *stream) confirmCursorError(shard *broker.Shard, err error) error {
	if e, ok := errors.AsType[*cursorError](err); ok && e.reason != wire.CursorTooOld && st.c.s.clustered() {
		if deposed := shard.Confirm(st.c.q.Context()); deposed != nil {
			return deposed
		}
	}
	return err
}
