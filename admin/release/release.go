package release

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue"
	"github.com/felixlog/felix/txn"
)

const (
	// timeout leaves time to report the unavailable shards before felixctl's default timeout.
	timeout        = 8 * time.Second
	callsPerLeader = 16

	// Limits of a response.
	maxNames, maxNameBytes, maxErrors = 1000, 512, 10
)

var (
	shardMethod = rpc.NewMethod[request, items]("Release.Shard", rpc.Control)

	errNoListener = errcode.New(errcode.NotReady, "its leader has the listener for this state disabled")
)

type request struct {
	Shard         ids.ShardID
	Tenant, User  string
	Force, DryRun bool
}

// items has one element for each kind and result.
type items []apitypes.ReleasedItem

// add counts n objects, of which names may list only some.
func (all *items) add(kind, kept string, n int, names ...string) {
	i := slices.IndexFunc(*all, func(it apitypes.ReleasedItem) bool { return it.Kind == kind && it.Kept == kept })
	if i < 0 {
		i, *all = len(*all), append(*all, apitypes.ReleasedItem{Kind: kind, Kept: kept})
	}
	it := &(*all)[i]
	it.Count += n
	for _, name := range names[:min(len(names), maxNames-len(it.Names))] {
		it.Names = append(it.Names, name[:min(len(name), maxNameBytes)])
	}
}

// Node holds the services of a broker. Groups and Queues are nil if their listener is disabled.
type Node struct {
	Broker       *broker.Broker
	Groups       *groups.Coordinator
	Transactions *txn.Coordinator
	Queues       *queue.Service
}

// Serve lets controllers release the state in the shards that this node leads.
func (n Node) Serve(e *rpc.Endpoint) (stop func()) {
	return shardMethod.Handle(e, n.release)
}

func (n Node) release(ctx context.Context, _ ids.NodeID, req request) (found items, err error) {
	as := func(kind string) *budget.Release {
		return &budget.Release{
			Owner: budget.Owner{Tenant: req.Tenant, User: req.User}, Force: req.Force, DryRun: req.DryRun,
			Report: func(name, kept string) { found.add(kind, kept, 1, name) },
		}
	}
	id := req.Shard
	switch {
	case id.Topic == metadata.TransactionsTopicID:
		err = n.Transactions.Release(ctx, id, as("transactional ID"))
	case id.Topic == metadata.GroupsTopicID && n.Groups == nil:
		err = errNoListener
	case id.Topic == metadata.GroupsTopicID:
		err = n.Groups.Release(ctx, id, as("Kafka group"))
	default:
		if has, err := n.hasQueueLog(id); !has {
			return nil, err
		}
		if err = n.Queues.Release(ctx, id, as("queue group shard")); err == nil {
			err = n.Queues.ReleaseSchedules(ctx, id, as(scheduleKind))
		}
	}
	return found, err
}

// hasQueueLog reports whether a shard has a queue log. Most have none, and loading their queues would create one. It
// fails unless this node can tell, and can serve the log.
func (n Node) hasQueueLog(id ids.ShardID) (bool, error) {
	switch {
	case !n.Broker.Files().HasLog(id.WithKind(ids.QueueLog)):
		_, err := n.Broker.Term(id) // a node that is not the leader may lack the log
		return false, err
	case n.Queues == nil:
		return false, errNoListener
	}
	return true, nil
}

// Cluster releases accounts on all nodes.
type Cluster struct{ leader.Client }

// Release implements api.Options.Release.
func (c Cluster) Release(ctx context.Context, r apitypes.Release, dryRun bool) apitypes.Released {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	m, out, all := c.Image(), apitypes.Released{DryRun: dryRun}, items{}
	var mu sync.Mutex // guards out and all
	callEach(shardsByLeader(m, r), func(id ids.ShardID) {
		req := request{id, r.Tenant, r.User, r.Force, dryRun}
		found, err := leader.Call(ctx, c.Client, shardMethod, id, req)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			if out.UnavailableShards++; len(out.Errors) < maxErrors {
				out.Errors = append(out.Errors, fmt.Sprintf("partition %d of %s: %s",
					id.Partition, m.TopicByID(id.Topic).FullName(), errcode.ClientMessage(err)))
			}
			return // found may list deletions that were not committed
		}
		for _, it := range found {
			all.add(it.Kind, it.Kept, it.Count, it.Names...)
		}
	})
	slices.SortFunc(all, func(a, b apitypes.ReleasedItem) int {
		return cmp.Or(cmp.Compare(a.Kept, b.Kept), cmp.Compare(a.Kind, b.Kind))
	})
	for _, it := range all {
		slices.Sort(it.Names)
	}
	if !r.TransactionalIDs {
		all.addMetadata(m, r.Tenant, r.User)
	}
	out.Items = all
	return out
}

// callEach runs call concurrently for the shards of each leader, and waits for all calls.
func callEach(byLeader map[ids.BrokerID][]ids.ShardID, call func(ids.ShardID)) {
	var leaders sync.WaitGroup
	for _, shards := range byLeader {
		leaders.Go(func() { // a leader that does not respond must not delay the others
			var calls errgroup.Group
			calls.SetLimit(callsPerLeader)
			for _, id := range shards {
				calls.Go(func() error {
					call(id)
					return nil
				})
			}
			_ = calls.Wait() // no call fails
		})
	}
	leaders.Wait()
}

// shardsByLeader returns the shards that can have state that r selects.
func shardsByLeader(m *metadata.Image, r apitypes.Release) map[ids.BrokerID][]ids.ShardID {
	shards := map[ids.BrokerID][]ids.ShardID{}
	add := func(t *metadata.Topic) bool {
		for i, p := range t.Partitions {
			shards[p.Leader] = append(shards[p.Leader], t.Shard(int32(i)))
		}
		return true
	}
	servesKafka := slices.ContainsFunc(m.Nodes(), func(n metadata.Node) bool { return n.KafkaHost != "" })
	for _, t := range m.CoordinatorTopics() {
		// Without a Kafka listener, no node loads the groups. Schemas are never released, because records need them.
		hasGroups := t.ID == metadata.GroupsTopicID && servesKafka
		if t.ID == metadata.TransactionsTopicID || hasGroups && !r.TransactionalIDs {
			add(t)
		}
	}
	if !r.TransactionalIDs {
		m.TopicsOf(r.Tenant, add)
	}
	return shards
}
