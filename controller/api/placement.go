package api

import (
	"cmp"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller/api/apitypes"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// Error codes of the placement endpoints.
const (
	codeUnknownShard       = "unknown_shard"
	codeUnknownNode        = "unknown_node"
	codeDestinationNotLive = "destination_not_live"
	codeAlreadyLeader      = "already_leader"
	codeNotMoving          = "not_moving"
	codeUnknownFeature     = "unknown_feature"
)

func listRegions(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	b := apitypes.Regions{Items: []string{}}
	for _, n := range c.image.Nodes() {
		if r := c.nodeOf(n).Node.Spec.Region; !slices.Contains(b.Items, r) {
			b.Items = append(b.Items, r)
		}
	}
	slices.Sort(b.Items)
	return ok(b), nil
}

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

func listMoves(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	out := apitypes.Moves{Paused: c.image.PlacementPaused(), Items: []apitypes.Move{}}
	for s := range allShards(c.image) {
		p := s.partition()
		for _, b := range learners(p) {
			out.Items = append(out.Items, apitypes.Move{
				ShardName: s.name(), Leader: nodeName(c.image, p.Leader), Destination: nodeName(c.image, b),
				Step: actionRestoring, Generation: int64(p.Epoch),
			})
		}
	}
	return ok(out), nil
}

// startMove validates a shard move and then rejects it, because this API cannot start moves yet.
func startMove(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	var req apitypes.MoveRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	kind, index := valueOr(req.Kind, kindStream), valueOr(req.Shard, -1)
	err := cmp.Or(required("tenant_id", req.TenantID), required("namespace", req.Namespace),
		required("stream", req.Stream), required("destination", req.Destination), checkKind(kind))
	if err != nil {
		return response{}, err
	}
	if index < 0 || index > math.MaxInt32 {
		return response{}, badRequest("shard must be a non-negative integer")
	}
	s, err := c.findShard(req.TenantID, req.Namespace, req.Stream, kind, index)
	if err != nil {
		return response{}, err
	}
	n, exists := c.image.NodeByID(ids.NodeID(req.Destination))
	switch {
	case !exists:
		return response{}, newError(http.StatusNotFound, codeUnknownNode, "node %s does not exist",
			truncate(req.Destination))
	case s.partition().Leader == n.Broker:
		return response{}, newError(http.StatusConflict, codeAlreadyLeader, "node %s is already the shard's leader",
			n.ID)
	case !n.Live:
		return response{}, newError(http.StatusConflict, codeDestinationNotLive, "node %s is not live", n.ID)
	}
	return response{}, movesUnsupported()
}

// movesUnsupported returns the error for a valid request that would move a shard.
func movesUnsupported() error {
	return newError(http.StatusServiceUnavailable, codeUnavailable,
		"this API cannot start or cancel moves: use a Kafka partition reassignment")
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

func cancelMove(c *call) (response, error) {
	s, err := c.shardInPath()
	if err != nil {
		return response{}, err
	}
	if len(s.partition().Target()) > 0 {
		return response{}, movesUnsupported()
	}
	return response{}, newError(http.StatusConflict, codeNotMoving, "the shard is not moving")
}

func abandonShard(c *call) (response, error) {
	s, err := c.shardInPath()
	if err != nil {
		return response{}, err
	}
	if _, err := c.propose(cluster.AbandonShard{Topic: s.topic.ID, Partition: int32(s.index)}); err != nil {
		return response{}, err
	}
	m := c.server.opts.Controller.Image()
	s.topic = cmp.Or(m.TopicByID(s.topic.ID), s.topic)
	return ok(assignmentOf(m, s)), nil
}

func pausePlacement(c *call) (response, error)  { return c.setPaused(true) }
func resumePlacement(c *call) (response, error) { return c.setPaused(false) }

func (c *call) setPaused(paused bool) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	if _, err := c.propose(cluster.PausePlacement{Paused: paused}); err != nil {
		return response{}, err
	}
	return ok(apitypes.Paused{Paused: paused}), nil
}

// Pending placement actions.
const (
	actionWaiting     = "waiting"     // the shard is offline until a node returns
	actionRestoring   = "restoring"   // its replica set is changing
	actionUnplaceable = "unplaceable" // it needs a replica for which there is no node
)

// planOf returns the pending action for s. The Action is empty if there is none.
func planOf(m *cluster.Image, s shard) apitypes.PlanEntry {
	p, e := s.partition(), apitypes.PlanEntry{ShardName: s.name()}
	removed := func(b ids.BrokerID) bool {
		n, _ := m.Node(b)
		return n.Removed
	}
	switch reason := m.Offline(s.topic, p); {
	case reason == cluster.LeaderDown:
		e.Action, e.Reason = actionWaiting, "node "+nodeName(m, p.Leader)+" hosts the shard and is not live"
	case reason != cluster.Online:
		e.Action, e.Reason = actionWaiting, "the shard is offline: "+string(reason)
	case len(p.Target()) > 0:
		e.Action, e.Reason = actionRestoring, "the replicas are changing to "+strings.Join(nodeNames(m, p.Target()), ", ")
	case len(p.Replicas) < s.desiredReplicas() || slices.ContainsFunc(p.Replicas, removed):
		e.Action, e.Reason = actionUnplaceable, "no node is available for a new replica, or placement is paused"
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
	from = filter(from, func(s shard) bool { return planOf(c.image, s).Action != "" })
	return ok(paginate(p, from, shard.key, func(s shard) any { return planOf(c.image, s) })), nil
}
