package action

import (
	"context"
	"errors"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

// A call is repeated for about as long as a change of leader takes.
const (
	maxRetries    = 15
	retryInterval = 100 * time.Millisecond
)

var (
	inspectMethod = rpc.NewMethod[ShardQuery, ShardState]("Actions.Inspect", rpc.Control)
	applyMethod   = rpc.NewMethod[ShardChange, rpc.Empty]("Actions.Apply", rpc.Control)

	errNotServed = errcode.New(errcode.NotReady, "its leader is starting or stopping")
	errNoAnswer  = errcode.New(errcode.NoLeader, "its leader did not respond: see felixctl cluster status")
)

// Cluster implements Shards.
type Cluster struct{ leader.Client }

// Inspect implements Shards.
func (c Cluster) Inspect(ctx context.Context, q ShardQuery) (ShardState, error) {
	return call(ctx, c, inspectMethod, q.Shard, q)
}

// Apply implements Shards.
func (c Cluster) Apply(ctx context.Context, change ShardChange) error {
	_, err := call(ctx, c, applyMethod, change.Shard, change)
	return err
}

func call[Req, Resp any](
	ctx context.Context, c Cluster, m *rpc.Method[Req, Resp], shard ids.ShardID, req Req,
) (Resp, error) {
	for retries := maxRetries; ; retries-- {
		resp, err := leader.Call(ctx, c.Client, m, shard, req)
		// Only these errors prove that nothing was done. A repeated seek could undo a worker's progress.
		notApplied := broker.Holdable(err) || errors.Is(err, leader.ErrNone)
		switch {
		case notApplied && retries > 0 && await.Sleep(ctx, retryInterval) == nil:
			continue
		case errors.Is(err, rpc.ErrNoHandler):
			err = errNotServed
		case errors.Is(err, rpc.ErrNotSent), errors.Is(err, rpc.ErrNoResponse), err != nil && ctx.Err() != nil:
			err = errNoAnswer
		}
		return resp, err
	}
}
