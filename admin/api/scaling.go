package api

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	codeControllerQuorum = "controller_quorum"
	maxForecastMoves     = 1000
)

// scalingRoutes returns the routes that drain, remove and fill brokers.
func scalingRoutes() []route {
	const perm = "node.manage on cluster:*"
	dryRun := []parameter{
		{name: "dry_run", description: "Return the planned moves and change nothing.", schema: boolSchema},
	}
	nodeErrors := []int{http.StatusNotFound, http.StatusConflict}
	return []route{
		{
			method: http.MethodPost, path: "/v1/nodes/{node}/drain", auth: authAnyTenant, perm: perm,
			summary: "Move all shards off a broker", handle: drainNode, query: dryRun,
			responses: map[int]any{http.StatusOK: apitypes.NodeChange{}}, extraErrors: nodeErrors,
		},
		{
			method: http.MethodPost, path: "/v1/nodes/{node}/revoke", auth: authAnyTenant, perm: perm,
			summary: "Revoke the peer certificates that a node has received so far", handle: revokeNode,
			responses: map[int]any{http.StatusNoContent: nil},
		},
		{
			method: http.MethodPatch, path: "/v1/nodes/{node}", auth: authAnyTenant, perm: perm,
			summary: "Start or end the drain of a broker", handle: updateNode, query: dryRun, request: apitypes.NodeUpdate{},
			responses: map[int]any{http.StatusOK: apitypes.NodeChange{}}, extraErrors: nodeErrors,
		},
		{
			method: http.MethodDelete, path: "/v1/nodes/{node}", auth: authAnyTenant, perm: perm,
			summary: "Remove a broker that is drained or down (a dry run includes the drain)", handle: removeNode,
			query: dryRun, extraErrors: nodeErrors,
			responses: map[int]any{http.StatusNoContent: nil, http.StatusOK: apitypes.NodeChange{}},
		},
		{
			method: http.MethodPost, path: "/v1/placement/rebalance", auth: authAnyTenant, perm: perm,
			summary: "Spread replicas and leaders evenly over the brokers", handle: rebalance,
			request: apitypes.RebalanceRequest{}, responses: map[int]any{http.StatusOK: apitypes.Forecast{}},
		},
		{
			method: http.MethodPost, path: "/v1/placement/throttle", auth: authAnyTenant, perm: perm,
			summary: "Limit or pause the copying of records to new replicas", handle: throttleMoves,
			request: apitypes.ThrottleRequest{}, responses: map[int]any{http.StatusOK: apitypes.Throttle{}},
		},
	}
}

func movesByShard(plan *placement.Plan) map[ids.ShardID]metadata.ShardMove {
	moves := make(map[ids.ShardID]metadata.ShardMove, len(plan.Moves))
	for _, move := range plan.Moves {
		moves[ids.ShardID{Topic: move.Topic, Partition: move.Partition}] = move
	}
	return moves
}

func (c *call) forecast(m *metadata.Image, dryRun bool) apitypes.Forecast {
	plan := c.plan(m)
	out := apitypes.Forecast{
		DryRun: dryRun, Total: len(plan.Moves), Unplaceable: len(plan.Unplaceable), Moves: []apitypes.PlannedMove{},
		Waiting: len(plan.Waiting), WaitingBytes: plan.WaitingBytes, Spared: nodeNames(m, plan.Spared),
	}
	moves := movesByShard(plan)
	for s := range allShards(m) {
		move, planned := moves[s.id()]
		if planned && !s.topic.Durable {
			out.InMemory++
		}
		if planned && len(out.Moves) < maxForecastMoves {
			out.Moves = append(out.Moves, apitypes.PlannedMove{
				ShardName: s.name(), From: nodeNames(m, move.From), To: nodeNames(m, move.To), Reason: move.Reason.String(),
			})
		}
	}
	return out
}

func (c *call) nodeInPath() ids.NodeID { return ids.NodeID(c.params["node"]) }

// changeNode applies or previews a command for the node in the path.
func (c *call) changeNode(cmd metadata.Command, dryRun bool) (_ response, err error) {
	if c.image, err = c.applyOrPreview(cmd, dryRun); err != nil {
		return response{}, err
	}
	n, _ := c.image.NodeByID(c.nodeInPath())
	return ok(apitypes.NodeChange{PlacedNode: c.nodeOf(n), Forecast: c.forecast(c.image, dryRun)}), nil
}

func drainNode(c *call) (response, error) {
	dryRun, err := c.boolQuery("dry_run")
	if err := cmp.Or(c.authorizeCluster(auth.NodeManage), err); err != nil {
		return response{}, err
	}
	return c.changeNode(metadata.DrainNode{ID: c.nodeInPath(), Draining: true}, dryRun)
}

func updateNode(c *call) (response, error) {
	dryRun, err := c.boolQuery("dry_run")
	if err := cmp.Or(c.authorizeCluster(auth.NodeManage), err); err != nil {
		return response{}, err
	}
	var req apitypes.NodeUpdate
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	if req.Lifecycle != metadata.LifecycleLive && req.Lifecycle != metadata.LifecycleDraining {
		return response{}, badRequest("lifecycle must be live or draining")
	}
	return c.changeNode(metadata.DrainNode{ID: c.nodeInPath(), Draining: req.Lifecycle == metadata.LifecycleDraining},
		dryRun)
}

func removeNode(c *call) (response, error) {
	dryRun, err := c.boolQuery("dry_run")
	if err := cmp.Or(c.authorizeCluster(auth.NodeManage), err); err != nil {
		return response{}, err
	}
	cmd := metadata.RemoveNode{ID: c.nodeInPath(), AtMs: c.server.opts.LatestNow().UnixMilli()}
	n, _ := c.image.NodeByID(cmd.ID)
	if n.Live && (n.Draining || dryRun) {
		if cmd.Witnesses, err = c.remainingVoters(n.ID); err != nil {
			return response{}, err
		}
	}
	switch {
	case !dryRun:
		return c.execute(cmd)
	case n.Live:
		return c.changeNode(metadata.DrainNode{ID: n.ID, Draining: true}, dryRun)
	}
	return c.changeNode(cmd, dryRun)
}

// revokeNode accepts any ID, because a node can have a certificate without having registered.
func revokeNode(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	if !c.nodeInPath().Valid() {
		return response{}, badRequest("%q is not a node ID, so no certificate can be used under that name",
			truncate(c.params["node"]))
	}
	return c.execute(metadata.RevokeNode{ID: c.nodeInPath(), AtMs: c.server.opts.LatestNow().UnixMilli()})
}

// remainingVoters returns the running controllers other than id, or nil if id is not a voter. It fails unless they are
// a majority of the current group, which must commit the removal after that node has exited.
func (c *call) remainingVoters(id ids.NodeID) (running []ids.NodeID, err error) {
	var voters []ids.NodeID
	for _, m := range c.server.opts.Controller.Members(c.ctx) {
		if m.Voter {
			voters = append(voters, m.ID)
		}
	}
	if !slices.Contains(voters, id) {
		return nil, nil
	}
	for _, r := range c.server.opts.Reports(c.ctx) {
		if r.Responding && r.Controller && r.Node != id && slices.Contains(voters, r.Node) {
			running = append(running, r.Node)
		}
	}
	if len(running) <= len(voters)/2 {
		return nil, newError(http.StatusConflict, codeControllerQuorum,
			"without %s, only %d of %d controllers would be running, which is not a majority: start or add one first",
			id, len(running), len(voters))
	}
	return running, nil
}

func rebalance(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	var req apitypes.RebalanceRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	if req.NewNode != "" && !req.DryRun || req.Zone != "" && req.NewNode == "" {
		return response{}, badRequest("zone requires new_node, which requires dry_run")
	}
	m, err := c.applyOrPreview(metadata.StartRebalance{Unpin: req.Unpin}, req.DryRun)
	if err != nil {
		return response{}, err
	}
	if req.NewNode != "" {
		m = withEligibleNode(m, ids.NodeID(req.NewNode), req.Zone)
	}
	return ok(c.forecast(m, req.DryRun)), nil
}

// withEligibleNode returns a hypothetical image in which a broker can receive shards.
func withEligibleNode(m *metadata.Image, id ids.NodeID, zone string) *metadata.Image {
	b := metadata.NewBuilder(m)
	n, known := m.NodeByID(id)
	if !known {
		n.Broker, n.KafkaHost = m.NextBroker(), string(id)
		b.SetNextBroker(n.Broker + 1)
	}
	b.PutNode(metadata.Node{ID: id, Broker: n.Broker, KafkaHost: n.KafkaHost, Rack: cmp.Or(zone, n.Rack), Live: true})
	return b.Build(m.Version())
}
