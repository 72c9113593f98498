package server

import (
	"time"

	"github.com/felixlog/felix/groups/queue"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/cluster"
)

func (n *Node) newQueueService(now func() time.Time) *queue.Service {
	c := &n.config.Queues
	return queue.New(queue.Options{
		Host:       n.broker.Projections(),
		Stream:     func(t *cluster.Topic, p int32) (queue.Stream, error) { return n.broker.Shard(t, p) },
		Visibility: c.Visibility, MaxVisibility: c.MaxVisibility, MaxWait: c.MaxWait,
		MaxAttempts: c.MaxAttempts, MaxInFlight: c.MaxInFlight,
		Memory: n.memory.Share(budget.Queues), Logger: n.rootLogger, Registerer: n.registry, Now: now,
	})
}
