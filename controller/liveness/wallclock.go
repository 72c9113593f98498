package liveness

import (
	"context"
	"iter"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

var clockMethod = rpc.NewMethod[rpc.Empty, int64]("Fleet.Clock", rpc.Control, rpc.AnyNode)

// ServeWallClock lets other nodes read this node's wall clock.
func ServeWallClock(e *rpc.Endpoint, now func() time.Time) (stop func()) {
	return clockMethod.Handle(e, func(context.Context, ids.NodeID, rpc.Empty) (int64, error) {
		return now().UnixMilli(), nil
	})
}

// ReadWallClocks yields the wall clock of each node that responds before ctx is done.
func ReadWallClocks(ctx context.Context, e *rpc.Endpoint, nodes []rpc.Target) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		for r := range clockMethod.Broadcast(ctx, e, nodes, rpc.Empty{}) {
			if r.Err == nil && !yield(time.UnixMilli(r.Value)) {
				return
			}
		}
	}
}
