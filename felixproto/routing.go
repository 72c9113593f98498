package felixproto

import (
	"errors"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
)

// redirectOf describes the leader to which err redirects a client. It returns false if there is none, or it is down.
func (s *Server) redirectOf(err error) (wire.Owner, bool) {
	e, ok := s.opts.Router.OtherLeader(err)
	if !ok || s.opts.Broker.Leaders().IsDown(ids.BrokerID(e.Leader)) {
		return wire.Owner{}, false
	}
	owner := s.owner(e.Leader)
	owner.Generation = uint64(max(e.Epoch, 0))
	return owner, true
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
func (sess *session) confirmCursorError(shard *broker.Shard, err error) error {
	if e, ok := errors.AsType[*cursorError](err); ok && e.reason != wire.CursorTooOld && sess.c.s.opts.Router.Clustered() {
		if deposed := shard.Confirm(sess.c.q.Context()); deposed != nil {
			return deposed
		}
	}
	return err
}
