package migration

import (
	"context"
	"fmt"
	"slices"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/txn"
)

var namesMethod = rpc.NewMethod[ids.ShardID, []name]("Migration.Names", rpc.Control)

// name is an existing Kafka group or transactional ID.
type name struct {
	Tenant        string
	Incarnation   uint64
	Name          string
	Transactional bool
	Topics        []ids.TopicID // for which the group has committed offsets
}

// Serve lets other nodes list the groups and transactional IDs that this node coordinates. g is nil if the node has no
// Kafka listener.
func Serve(e *rpc.Endpoint, g *groups.Coordinator, t *txn.Coordinator) (stop func()) {
	return namesMethod.Handle(e, func(_ context.Context, _ ids.NodeID, shard ids.ShardID) (list []name, err error) {
		switch {
		case shard.Topic == metadata.TransactionsTopicID:
			err = t.EachInShard(shard.Partition, func(k txn.Key) {
				list = append(list, name{Tenant: k.Tenant, Incarnation: k.Incarnation, Name: k.ID, Transactional: true})
			})
		case g == nil:
			err = errcode.New(errcode.NotReady, "its leader has no Kafka listener")
		default:
			err = g.EachInShard(shard.Partition, func(k groups.Key, topics []ids.TopicID) {
				list = append(list, name{Tenant: k.Tenant, Incarnation: k.Incarnation, Name: k.Group, Topics: topics})
			})
		}
		return list, err
	})
}

// collect returns the names in every shard of a coordinator's topic. It fails if one shard is unavailable, because the
// applications that use its names would lose their access.
func collect(ctx context.Context, c leader.Client, m *metadata.Image, topic ids.TopicID) (all []name, _ error) {
	t := m.TopicByID(topic)
	if t == nil { // it is created on first use
		return nil, nil
	}
	for p := range int32(len(t.Partitions)) {
		list, err := leader.Call(ctx, c, namesMethod, t.Shard(p), t.Shard(p))
		if err != nil {
			return nil, errcode.Newf(errcode.NotReady, "cannot read shard %d of %s: %s; retry when the cluster is healthy",
				p, t.Name, errcode.ClientMessage(err))
		}
		all = append(all, list...)
	}
	return all, nil
}

// Plan returns the ACLs that preserve today's access. Each note describes access that it cannot preserve.
func Plan(
	ctx context.Context, c leader.Client,
) (policies []metadata.Policy, notes []string, err error) {
	m := c.Image()
	p := planner{m: m}
	names, err := collect(ctx, c, m, metadata.TransactionsTopicID)
	if err != nil {
		return nil, nil, err
	}
	if slices.ContainsFunc(m.Nodes(), func(n metadata.Node) bool { return n.KafkaHost != "" }) {
		groupNames, err := collect(ctx, c, m, metadata.GroupsTopicID)
		if err != nil {
			return nil, nil, err
		}
		names = append(names, groupNames...)
	} else {
		p.notes = append(p.notes, "no broker has a Kafka listener, so existing Kafka groups were not examined")
	}
	byTenant := map[string][]name{}
	for _, n := range names {
		if m.HasTenant(n.Tenant, n.Incarnation) {
			byTenant[n.Tenant] = append(byTenant[n.Tenant], n)
		}
	}
	for _, t := range m.Tenants() {
		if err := p.addTenant(ctx, t.Name, byTenant[t.Name]); err != nil {
			return nil, nil, fmt.Errorf("tenant %s: %w", t.Name, err)
		}
	}
	return p.policies, p.notes, nil
}
