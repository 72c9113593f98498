package server

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/groups/queue"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func (n *Node) newQueueService(now func() time.Time) *queue.Service {
	c := &n.config.Queues
	return queue.New(queue.Options{
		Host: n.broker.Projections(), Image: n.broker.Image,
		Stream:     func(t *metadata.Topic, p int32) (queue.Stream, error) { return n.broker.Shard(t, p) },
		Visibility: c.Visibility, MaxVisibility: c.MaxVisibility, MaxWait: c.MaxWait,
		MaxAttempts: c.MaxAttempts, MaxInFlight: c.MaxInFlight,
		Memory: n.memory.Share(budget.Queues), Logger: n.rootLogger, Registerer: n.registry, Now: now,
	})
}

// queueLister implements api.Queues.
type queueLister struct{ queue.Remote }

func (n *Node) queueLister() queueLister {
	return queueLister{queue.Remote{Client: leader.Client{RPC: n.rpc, Image: n.controller.Image}}}
}

// Groups implements api.Queues.
func (l queueLister) Groups(ctx context.Context, shard ids.ShardID) (list []apitypes.QueueGroup, _ error) {
	groups, err := l.Remote.Groups(ctx, shard)
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		g := groups[name]
		list = append(list, apitypes.QueueGroup{
			Shard: int(shard.Partition), Group: name, Position: int64(g.Position), End: int64(g.HighWatermark),
			InFlight: g.InFlight, ToRetry: g.Ready, DeadLetters: g.DeadLetters, Lag: g.Lag, OldestUnixMs: g.OldestUnixMs,
		})
	}
	return list, err
}
