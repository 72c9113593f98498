package release

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	// keepTimeout covers a change of leader, and is well below felixctl's default timeout.
	keepTimeout    = 5 * time.Second
	keepRetryDelay = 200 * time.Millisecond
)

// authorsMethod stops checking the given authors of a topic's schedules, and returns those that are still checked.
var authorsMethod = rpc.NewMethod[authorsRequest, []string]("Release.ScheduleAuthors", rpc.Control)

type authorsRequest struct {
	Shard   ids.ShardID
	Authors []string
}

func (n Node) releaseAuthors(ctx context.Context, _ ids.NodeID, req authorsRequest) ([]string, error) {
	if has, err := n.hasQueueLog(req.Shard); !has {
		return nil, err
	}
	return n.Queues.ReleaseScheduleAuthors(ctx, req.Shard, req.Authors)
}

// KeepSchedules implements api.Options.KeepSchedules.
func (c Cluster) KeepSchedules(
	ctx context.Context, tenant string, selects func(t *metadata.Topic, author string) bool,
) (unavailable int) {
	m := c.Image()
	ctx, cancel := context.WithTimeout(ctx, keepTimeout)
	defer cancel()
	keep := func(id ids.ShardID) error {
		authors, err := leader.Call(ctx, c.Client, authorsMethod, id, authorsRequest{Shard: id})
		authors = slices.DeleteFunc(authors, func(author string) bool { return !selects(m.TopicByID(id.Topic), author) })
		if err == nil && len(authors) > 0 {
			_, err = leader.Call(ctx, c.Client, authorsMethod, id, authorsRequest{id, authors})
		}
		return err
	}
	shards := map[ids.BrokerID][]ids.ShardID{}
	m.TopicsOf(tenant, func(t *metadata.Topic) bool {
		if t.Durable && !t.Internal {
			to := t.Partitions[0].Leader
			shards[to] = append(shards[to], t.Shard(0))
		}
		return true
	})
	var failed atomic.Int64
	callEach(shards, func(id ids.ShardID) {
		for keep(id) != nil {
			if await.Sleep(ctx, keepRetryDelay) != nil {
				failed.Add(1)
				return
			}
		}
	})
	return int(failed.Load())
}
