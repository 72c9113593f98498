package api

import (
	"cmp"
	"iter"
	"math"
	"net/http"
	"slices"
	"strconv"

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
	codeNotStranded        = "not_stranded"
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

// getFeatures lists the cluster-wide features. This release has none.
func getFeatures(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	b := apitypes.Features{Supported: []string{}, Enabled: []string{}}
	for _, n := range c.image.Nodes() {
		if n.Live {
			b.ServingNodes++
		}
	}
	return ok(b), nil
}

// finalizeFeature responds to every valid request with 404, because there are no features to finalize.
func finalizeFeature(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	if _, err := c.boolQuery("dry_run"); err != nil {
		return response{}, err
	}
	return response{}, newError(http.StatusNotFound, codeUnknownFeature, "unknown feature %s",
		truncate(c.params["feature"]))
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
	return ok(apitypes.Moves{Paused: c.image.PlacementPaused(), Items: []apitypes.Move{}}), nil
}

// startMove validates a shard move and then rejects it, because moves require replication between nodes.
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
	p, err := c.findShard(req.TenantID, req.Namespace, req.Stream, kind, index)
	if err != nil {
		return response{}, err
	}
	n, exists := c.image.NodeByID(ids.NodeID(req.Destination))
	switch {
	case !exists:
		return response{}, newError(http.StatusNotFound, codeUnknownNode, "node %s does not exist",
			truncate(req.Destination))
	case p.Leader == n.Broker:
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
		"this release does not support moving shards between nodes")
}

func checkKind(kind string) error {
	if kind != kindStream && kind != kindCache {
		return badRequest("kind must be %s or %s", kindStream, kindCache)
	}
	return nil
}

// findShard returns the named shard or a 404 error. Cache shards are not assigned yet and are never found.
func (c *call) findShard(tenant, namespace, name, kind string, index int64) (*cluster.Partition, error) {
	t := c.image.Topic(tenant, namespace, name)
	if kind != kindStream || !isUserStream(t) || index >= int64(len(t.Partitions)) {
		return nil, newError(http.StatusNotFound, codeUnknownShard, "shard %d of %s %s does not exist in namespace %s",
			index, kind, truncate(name), truncate(namespace))
	}
	return &t.Partitions[index], nil
}

// shardInPath returns the shard identified by the path and the "kind" query parameter.
func (c *call) shardInPath() (*cluster.Partition, error) {
	kind, err := c.query("kind")
	if err != nil {
		return nil, err
	}
	if kind == "" {
		kind = kindStream
	}
	if err := checkKind(kind); err != nil {
		return nil, err
	}
	index, err := strconv.ParseInt(c.params["shard"], 10, 32)
	if err != nil || index < 0 {
		return nil, badRequest("shard must be a non-negative integer")
	}
	return c.findShard(c.params["owner"], c.params["namespace"], c.params["stream"], kind, index)
}

func cancelMove(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	if _, err := c.shardInPath(); err != nil {
		return response{}, err
	}
	return response{}, newError(http.StatusConflict, codeNotMoving, "the shard is not moving")
}

// abandonShard handles a request to abandon a shard whose leader is down. It always fails in this release: with 409
// if the leader is live, and otherwise because shards cannot be moved.
func abandonShard(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	p, err := c.shardInPath()
	if err != nil {
		return response{}, err
	}
	if n, exists := c.image.Node(p.Leader); exists && n.Live {
		return response{}, newError(http.StatusConflict, codeNotStranded, "the shard has a live leader on node %s",
			n.ID)
	}
	return response{}, movesUnsupported()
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

// actionWaiting means that a shard is waiting for its node to return. Without replication it is the only plan action.
const actionWaiting = "waiting"

// nodeLiveness maps a broker ID to whether the node is live.
type nodeLiveness map[ids.BrokerID]bool

// liveNodes returns the liveness of every registered node, and whether all of them are live.
func liveNodes(m *cluster.Image) (live nodeLiveness, all bool) {
	live, all = nodeLiveness{}, true
	for _, n := range m.Nodes() {
		live[n.Broker] = n.Live
		all = all && n.Live
	}
	return live, all
}

func (s shard) name() apitypes.ShardName {
	return apitypes.ShardName{
		TenantID:  s.topic.Tenant,
		Namespace: s.topic.Namespace,
		Stream:    s.topic.Name,
		Shard:     s.index,
		Kind:      kindStream,
	}
}

func (s shard) partition() *cluster.Partition { return &s.topic.Partitions[s.index] }

// underReplicated reports whether any replica of the shard is on a node that is not live.
func (s shard) underReplicated(live nodeLiveness) bool {
	p := s.partition()
	return !live[p.Leader] || slices.ContainsFunc(p.Replicas, func(b ids.BrokerID) bool { return !live[b] })
}

// shardsPage parses the pagination parameters of a shard listing and returns the shards after the cursor. If only
// under-replicated shards are requested and all nodes are live, it skips the scan.
func (c *call) shardsPage(kind string, onlyUnderReplicated bool) (page, iter.Seq[shard], nodeLiveness, error) {
	p, err := c.parsePage(kind, 5)
	if err != nil {
		return p, nil, nil, err
	}
	from, err := shardsAfter(c.image, p)
	if err != nil {
		return p, nil, nil, err
	}
	live, all := liveNodes(c.image)
	switch {
	case onlyUnderReplicated && all:
		from = func(func(shard) bool) {}
	case onlyUnderReplicated:
		from = filter(from, func(s shard) bool { return s.underReplicated(live) })
	}
	return p, from, live, nil
}

// getPlan lists the shards that are waiting for their leader to come back.
func getPlan(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	p, from, live, err := c.shardsPage("plan", true)
	if err != nil {
		return response{}, err
	}
	from = filter(from, func(s shard) bool { return !live[s.partition().Leader] })
	return ok(paginate(p, from, shard.key, func(s shard) any {
		return apitypes.PlanEntry{
			ShardName: s.name(),
			Action:    actionWaiting,
			Reason:    "node " + nodeName(c.image, s.partition().Leader) + " hosts the shard and is not live",
		}
	})), nil
}

// maxListedFaults limits the faulty replicas that the replication report names.
const maxListedFaults = 100

func getReplication(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	only, err := c.boolQuery("under_replicated")
	if err != nil {
		return response{}, err
	}
	p, from, live, err := c.shardsPage("replication", only)
	if err != nil {
		return response{}, err
	}
	out := apitypes.ReplicationPage{UnderReplicated: countUnderReplicated(c.image), Items: []apitypes.Replication{}}
	list := paginate(p, from, shard.key, func(s shard) any { return c.replicationOf(s, live) })
	for item := range list.items {
		out.Items = append(out.Items, item.(apitypes.Replication))
	}
	out.NextCursor = list.nextCursor
	if faults := c.server.opts.Faults; faults != nil {
		all := faults()
		out.Faulty, out.Faults = len(all), all[:min(len(all), maxListedFaults)]
	}
	return ok(out), nil
}

// countUnderReplicated returns the number of under-replicated shards in the cluster.
func countUnderReplicated(m *cluster.Image) (n int) {
	live, all := liveNodes(m)
	if all {
		return 0
	}
	m.EachTopic(func(t *cluster.Topic) bool {
		for i := range t.Partitions {
			if isUserStream(t) && (shard{t, i}).underReplicated(live) {
				n++
			}
		}
		return true
	})
	return n
}

func (c *call) replicationOf(s shard, live nodeLiveness) apitypes.Replication {
	p := s.partition()
	b := apitypes.Replication{
		ShardName: s.name(), Leader: nodeName(c.image, p.Leader), Desired: len(p.Replicas),
		UnderReplicated: s.underReplicated(live),
		Unavailable:     []string{}, Halted: []string{},
	}
	for _, r := range p.Replicas {
		if live[r] {
			b.Current++
		} else {
			b.Unavailable = append(b.Unavailable, nodeName(c.image, r))
		}
	}
	return b
}
