package server

import (
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups/queue"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
)

func (n *Node) newQueueService(now func() time.Time) *queue.Service {
	c := &n.config.Queues
	return queue.New(queue.Options{
		Open: n.openQueueLogs, Visibility: c.Visibility, MaxVisibility: c.MaxVisibility, MaxWait: c.MaxWait,
		MaxAttempts: c.MaxAttempts, MaxInFlight: c.MaxInFlight,
		Memory: n.memory.Share(budget.Queues), Logger: n.rootLogger, Registerer: n.registry, Now: now,
	})
}

// openQueueLogs returns a stream shard and the term of its queue state log.
func (n *Node) openQueueLogs(id ids.ShardID) (queue.Logs, error) {
	state, err := n.broker.Term(id.WithKind(ids.QueueLog))
	if err != nil {
		return queue.Logs{}, err
	}
	topic := n.broker.Image().TopicByID(id.Topic)
	if topic == nil {
		return queue.Logs{}, broker.ErrUnknownShard
	}
	shard, err := n.broker.Shard(topic, id.Partition)
	return queue.Logs{Stream: shard, State: state}, err
}
