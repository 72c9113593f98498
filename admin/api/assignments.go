package api

import (
	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func listAssignments(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	p, from, err := c.shardsPage("shard-assignments")
	if err != nil {
		return response{}, err
	}
	leader, err := c.query("leader")
	if err != nil {
		return response{}, err
	}
	internal, err := c.boolQuery("internal")
	if err != nil {
		return response{}, err
	}
	from = filter(from, func(s shard) bool { return internal || !metadata.IsCoordinatorTopic(s.topic.ID) })
	if leader != "" {
		n, exists := c.image.NodeByID(ids.NodeID(leader))
		from = filter(from, func(s shard) bool { return exists && s.topic.Partitions[s.index].Leader == n.Broker })
	}
	return ok(paginate(p, from, shard.key, func(s shard) any { return assignmentOf(c.image, s) })), nil
}

// assignmentOf returns the API representation of the leader and replicas of s.
func assignmentOf(m *metadata.Image, s shard) apitypes.Assignment {
	t, p := s.topic, &s.topic.Partitions[s.index]
	b := apitypes.Assignment{
		ShardName: s.name(),
		Leader:    nodeName(m, p.Leader), Replicas: nodeNames(m, p.Replicas), Generation: int64(p.Epoch),
		InSync: nodeNames(m, m.LiveInSync(p)), Target: nodeNames(m, p.Target()), State: "active",
		Offline: string(m.Offline(t, p)), Pinned: p.Pinned(),
	}
	if b.Offline != "" {
		b.State = "assigning"
	}
	if t.Routing == metadata.RoutingJumpHash {
		b.Routing = t.Routing.String()
	}
	return b
}

func nodeName(m *metadata.Image, b ids.BrokerID) string {
	n, _ := m.Node(b)
	return string(n.ID)
}
