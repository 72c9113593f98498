package api

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/metadata"
)

// Error codes of the placement endpoints.
const (
	codeUnknownShard       = "unknown_shard"
	codeUnknownNode        = "unknown_node"
	codeDestinationNotLive = metadata.ConflictDestinationNotLive
	codeAlreadyLeader      = "already_leader"
	codeNotMoving          = "not_moving"
	codeUnknownFeature     = "unknown_feature"
)

// boolQuery parses a boolean query parameter, which defaults to false.
func (c *call) boolQuery(name string) (bool, error) {
	s, err := c.query(name)
	if err != nil || s == "" {
		return false, err
	}
	v, err := strconv.ParseBool(s)
	if err != nil || s != strconv.FormatBool(v) {
		return false, badRequest("%s must be true or false", name)
	}
	return v, nil
}

func checkKind(kind string) error {
	if kind != kindStream && kind != kindCache {
		return badRequest("kind must be %s or %s", kindStream, kindCache)
	}
	return nil
}

// findShard returns the named shard or a 404 error.
func (c *call) findShard(tenant, namespace, name, kind string, index int64) (shard, error) {
	s := shard{index: int(index)}
	if kind == kindStream {
		s.topic = c.image.Topic(tenant, namespace, name)
	} else if s.cache = c.image.Cache(tenant, namespace, name); s.cache != nil {
		s.topic = c.image.TopicByID(s.cache.ID)
	}
	if s.topic == nil || s.index >= len(s.topic.Partitions) {
		return s, newError(http.StatusNotFound, codeUnknownShard, "shard %d of %s %s does not exist in namespace %s",
			index, kind, truncate(name), truncate(namespace))
	}
	return s, nil
}

// shardInPath authorizes an operator and returns the shard identified by the path and the "kind" query parameter.
func (c *call) shardInPath() (shard, error) {
	kind, err := c.query("kind")
	kind = cmp.Or(kind, kindStream)
	if err := cmp.Or(c.authorizeCluster(auth.NodeManage), err, checkKind(kind)); err != nil {
		return shard{}, err
	}
	index, err := strconv.ParseInt(c.params["shard"], 10, 32)
	if err != nil || index < 0 {
		return shard{}, badRequest("shard must be a non-negative integer")
	}
	return c.findShard(c.params["owner"], c.params["namespace"], c.params["stream"], kind, index)
}

func abandonShard(c *call) (response, error) {
	s, err := c.shardInPath()
	if err != nil {
		return response{}, err
	}
	if _, err := c.propose(metadata.AbandonShard{Topic: s.topic.ID, Partition: int32(s.index)}); err != nil {
		return response{}, err
	}
	m := c.server.opts.Controller.Image()
	s.topic = cmp.Or(m.TopicByID(s.topic.ID), s.topic)
	return ok(assignmentOf(m, s)), nil
}

func previewAbandon(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	p, from, err := c.shardsPage("abandon")
	if err != nil {
		return response{}, err
	}
	m := c.image
	from = filter(from, func(s shard) bool { return controller.Stranded(m, s.topic, s.partition()) })
	reports := c.server.opts.Reports(c.ctx)
	h, extents := newHealthView(m, reports), map[health.Replica]health.LogExtent{}
	for _, r := range reports {
		n, _ := m.NodeByID(r.Node)
		for _, x := range r.Extents {
			extents[health.Replica{Shard: x.Shard, Broker: n.Broker}] = x
		}
	}
	return ok(paginate(p, from, shard.key, func(s shard) any { return abandonment(m, h, s, extents) })), nil
}

// abandonment describes what abandoning s would lose. m decides which nodes are live, as it does for the command.
func abandonment(
	m *metadata.Image, h *healthView, s shard, extents map[health.Replica]health.LogExtent,
) apitypes.Abandonment {
	p := s.partition()
	out := apitypes.Abandonment{
		ShardName: s.name(), Offline: string(m.Offline(s.topic, p)), Kept: []string{}, Lost: []string{},
	}
	if p.Tier != nil && p.Tier.Start < p.Tier.End {
		out.TieredEnd = int64(p.Tier.End)
	}
	furthest, formerEnd := health.LogExtent{Epoch: ids.NoEpoch}, ids.Offset(0)
	for _, b := range controller.Copies(p) {
		n, _ := m.Node(b)
		x, reported := extents[health.Replica{Shard: s.id(), Broker: b}]
		if reported && n.Live && cmp.Or(cmp.Compare(x.Epoch, furthest.Epoch), cmp.Compare(x.End, furthest.End)) > 0 {
			furthest = x
		}
		formerEnd = max(formerEnd, x.FormerEnd)
		if n.Live && (!p.IsReplaced(b) || x.End > 0) {
			out.Kept = append(out.Kept, string(n.ID))
		}
		switch {
		case !n.Live:
			out.Lost = append(out.Lost, string(n.ID))
			out.Copies = append(out.Copies, "the data directory of "+string(n.ID))
		case p.IsReplaced(b):
			out.Lost = append(out.Lost, string(n.ID))
			out.Copies = append(out.Copies, h.formerCopy(s, b))
		}
	}
	out.KeptEnd = max(int64(furthest.End), out.TieredEnd)
	out.MinLost = max(0, int64(formerEnd)-out.KeptEnd)
	return out
}

func pausePlacement(c *call) (response, error)  { return c.setPaused(true) }
func resumePlacement(c *call) (response, error) { return c.setPaused(false) }

func (c *call) setPaused(paused bool) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	if _, err := c.propose(metadata.PausePlacement{Paused: paused}); err != nil {
		return response{}, err
	}
	return ok(apitypes.Paused{Paused: paused}), nil
}

// Pending placement actions.
const (
	actionWaiting     = "waiting"     // the shard is offline, or its move has not started
	actionRestoring   = "restoring"   // its replica set is changing
	actionUnplaceable = "unplaceable" // it needs a replica for which there is no node
)

// planOf returns the pending action for s. The Action is empty if there is none.
func planOf(
	m *metadata.Image, plan *placement.Plan, moves map[ids.ShardID]metadata.ShardMove, s shard,
) apitypes.PlanEntry {
	p, e := s.partition(), apitypes.PlanEntry{ShardName: s.name()}
	move, planned := moves[s.id()]
	_, unplaceable := slices.BinarySearchFunc(plan.Unplaceable, s.id(), ids.ShardID.Compare)
	switch reason := m.Offline(s.topic, p); {
	case reason == metadata.LeaderDown:
		e.Action, e.Reason = actionWaiting, "node "+nodeName(m, p.Leader)+" hosts the partition and is not live"
	case reason != metadata.Online:
		e.Action, e.Reason = actionWaiting, "the partition is offline: "+string(reason)
	case len(p.Target()) > 0:
		e.Action, e.Reason = stepOf(p), "the replicas are changing to "+strings.Join(nodeNames(m, p.Target()), ", ")
	case unplaceable:
		e.Action, e.Reason = actionUnplaceable, "no node is available for a new replica"
		if bytes, waits := plan.WaitsForSpace(s.id()); waits {
			e.Reason = "the partition waits for " + units.FormatBytes(bytes) + " of disk space"
		}
	case planned:
		e.Action = actionWaiting
		e.Reason = move.Reason.String() + ": the replicas will change to " + strings.Join(nodeNames(m, move.To), ", ")
	}
	return e
}

func getPlan(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	p, from, err := c.shardsPage("plan")
	if err != nil {
		return response{}, err
	}
	plan := c.plan(c.image)
	moves := movesByShard(plan)
	from = filter(from, func(s shard) bool { return planOf(c.image, plan, moves, s).Action != "" })
	return ok(paginate(p, from, shard.key, func(s shard) any { return planOf(c.image, plan, moves, s) })), nil
}
