package release

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	scheduleKind = "schedule"
	// listTimeout is short, because the deletion of a user waits for the list.
	listTimeout = 3 * time.Second
)

// Schedules implements api.Options.UserSchedules. A schedule is charged to its author, so a dry run finds it.
func (c Cluster) Schedules(ctx context.Context, tenant, user string) apitypes.UserSchedules {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	shards := map[ids.BrokerID][]ids.ShardID{}
	c.Image().TopicsOf(tenant, func(t *metadata.Topic) bool {
		if t.Durable && !t.Internal {
			to := t.Partitions[0].Leader
			shards[to] = append(shards[to], t.Shard(0))
		}
		return true
	})
	out := apitypes.UserSchedules{Names: []string{}}
	var mu sync.Mutex // guards out
	callEach(shards, func(id ids.ShardID) {
		req := request{Shard: id, Tenant: tenant, User: user, DryRun: true}
		found, err := leader.Call(ctx, c.Client, shardMethod, id, req)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			out.UnavailableTopics++
			return
		}
		for _, it := range found {
			// A release would keep exactly the schedules that have a next tick.
			if it.Kind == scheduleKind && it.Kept != "" {
				out.Count += it.Count
				out.Names = append(out.Names, it.Names[:min(len(it.Names), maxNames-len(out.Names))]...)
			}
		}
	})
	slices.Sort(out.Names)
	return out
}
