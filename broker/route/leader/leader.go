package leader

import (
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// deposedGrace is the least time that a leader has to respond after it has been replaced.
const deposedGrace = 500 * time.Millisecond

// ErrNone means that nothing was sent, because the shard has no leader.
var ErrNone = errcode.New(errcode.NoLeader, "the shard has no leader")

// Client finds and reaches the leaders. It is safe for concurrent use.
type Client struct {
	RPC     *rpc.Endpoint
	Image   func() *metadata.Image
	Timeout time.Duration // for a call to another node; 0 means none
}

// Call is CallBroker for the current leader of shard. A shard that is not in the metadata has no leader.
func Call[Req, Resp any](
	ctx context.Context, c Client, m *rpc.Method[Req, Resp], shard ids.ShardID, req Req,
) (Resp, error) {
	return CallBroker(ctx, c, m, c.leaderOf(shard), req, shard)
}

// CallBroker calls m once on a broker, which may be this node. It returns ErrNone or the errors of rpc.Method.Call. If
// shards are given, it stops waiting soon after the broker leads none of them, because the broker may be paused.
func CallBroker[Req, Resp any](
	ctx context.Context, c Client, m *rpc.Method[Req, Resp], to ids.BrokerID, req Req, shards ...ids.ShardID,
) (resp Resp, _ error) {
	node, ok := c.Image().Node(to)
	if !ok {
		return resp, ErrNone
	}
	if node.ID == c.RPC.Self().ID {
		return m.Call(ctx, c.RPC, c.RPC.Self(), req)
	}
	var cancel context.CancelFunc
	if c.Timeout > 0 {
		ctx, cancel = context.WithTimeout(ctx, c.Timeout)
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	defer cancel()
	defer time.AfterFunc(deposedGrace, func() {
		for leading := true; leading && ctx.Err() == nil; {
			leading = len(shards) == 0 || slices.ContainsFunc(shards, func(s ids.ShardID) bool { return c.leaderOf(s) == to })
			_ = await.Sleep(ctx, deposedGrace)
		}
		cancel()
	}).Stop()
	return m.Call(ctx, c.RPC, rpc.Target{ID: node.ID, Addr: node.PeerAddr}, req)
}

func (c Client) leaderOf(shard ids.ShardID) ids.BrokerID {
	t := c.Image().TopicByID(shard.Topic)
	if t == nil || shard.Partition < 0 || int(shard.Partition) >= len(t.Partitions) {
		return ids.NoBroker
	}
	return t.Partitions[shard.Partition].Leader
}
