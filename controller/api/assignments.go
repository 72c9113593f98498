package api

import (
	"iter"
	"strconv"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller/api/apitypes"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// Kinds of resource that have shards. Cache shards are not assigned to nodes yet, so they are never listed.
const (
	kindStream = "stream"
	kindCache  = "cache"
)

// shard refers to one partition of a topic.
type shard struct {
	topic *cluster.Topic
	index int
}

// key returns the shard's pagination key.
func (s shard) key() []string {
	return []string{s.topic.Tenant, s.topic.Namespace, kindStream, s.topic.Name, strconv.Itoa(s.index)}
}

func listAssignments(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	p, err := c.parsePage("shard-assignments", 5)
	if err != nil {
		return response{}, err
	}
	leader, err := c.query("leader")
	if err != nil {
		return response{}, err
	}
	from, err := shardsAfter(c.image, p)
	if err != nil {
		return response{}, err
	}
	if leader != "" {
		n, exists := c.image.NodeByID(ids.NodeID(leader))
		from = filter(from, func(s shard) bool { return exists && s.topic.Partitions[s.index].Leader == n.Broker })
	}
	return ok(paginate(p, from, shard.key, func(s shard) any { return assignmentOf(c.image, s) })), nil
}

// shardsAfter iterates over the shards after p's cursor, ordered by tenant, namespace, kind, name and index.
func shardsAfter(m *cluster.Image, p page) (iter.Seq[shard], error) {
	topics, last, next := topicsAfter(m, "", "", ""), (*cluster.Topic)(nil), 0
	if p.after != nil {
		n, err := strconv.ParseUint(p.after[4], 10, 31)
		if err != nil {
			return nil, badRequest("invalid cursor: pass the next_cursor returned by this endpoint")
		}
		topics = topicsAfter(m, p.after[0], p.after[1], p.after[3])
		last, next = m.Topic(p.after[0], p.after[1], p.after[3]), int(n)+1
	}
	return func(yield func(shard) bool) {
		if last != nil && !yieldShards(last, next, yield) {
			return
		}
		for t := range topics {
			if !yieldShards(t, 0, yield) {
				return
			}
		}
	}, nil
}

// yieldShards yields the shards of t from index first, unless t is internal. It reports whether to continue.
func yieldShards(t *cluster.Topic, first int, yield func(shard) bool) bool {
	if !isUserStream(t) {
		return true
	}
	for i := first; i < len(t.Partitions); i++ {
		if !yield(shard{t, i}) {
			return false
		}
	}
	return true
}

// assignmentOf returns the API representation of the leader and replicas of s.
func assignmentOf(m *cluster.Image, s shard) apitypes.Assignment {
	t, p := s.topic, &s.topic.Partitions[s.index]
	b := apitypes.Assignment{
		ShardName: s.name(),
		Leader:    nodeName(m, p.Leader), Replicas: make([]string, len(p.Replicas)), Generation: int64(p.Epoch),
		State: "active",
	}
	for i, r := range p.Replicas {
		b.Replicas[i] = nodeName(m, r)
	}
	if b.Leader == "" {
		b.State = "assigning"
	}
	if t.Routing != cluster.RoutingModulo {
		b.Routing = t.Routing.String()
	}
	return b
}

func nodeName(m *cluster.Image, b ids.BrokerID) string {
	n, _ := m.Node(b)
	return string(n.ID)
}
