package api

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/felixlog/felix/admin/action"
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
			query: append(dryRun, parameter{
				name: "unplaceable", schema: object{"type": "integer", "minimum": 0},
				description: "Reject the removal if it leaves more shards without a broker for a replica than this.",
			}),
			extraErrors: nodeErrors, responses: map[int]any{http.StatusNoContent: nil, http.StatusOK: apitypes.NodeChange{}},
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
	if dryRun {
		return c.previewRemoval(&n, cmd)
	}
	if err := c.checkUnplaceable(cmd); err != nil {
		return response{}, err
	}
	return c.execute(cmd)
}

// previewRemoval includes the drain of a live node.
func (c *call) previewRemoval(n *metadata.Node, removal metadata.RemoveNode) (_ response, err error) {
	cmd := metadata.Command(removal)
	if n.Live {
		cmd = metadata.DrainNode{ID: n.ID, Draining: true}
	}
	if c.image, err = c.applyOrPreview(cmd, true); err != nil {
		return response{}, err
	}
	after, _ := c.image.NodeByID(removal.ID)
	out := apitypes.NodeChange{PlacedNode: c.nodeOf(after), Forecast: c.forecast(c.image, true)}
	warn := func(format string, args ...any) { out.Warnings = append(out.Warnings, fmt.Sprintf(format, args...)) }
	if out.Unplaceable > 0 && n.Live {
		warn("without node %s, %s: add a node first", n.ID, out.UnplaceableNote())
	} else if out.Unplaceable > 0 {
		warn("%s; they will be under-replicated until a node is added", out.UnplaceableNote())
	}
	if voters := c.voters(); len(voters) == 3 && slices.Contains(voters, n.ID) {
		warn(`only two controllers will remain, and Raft needs both: see "Add a controller" in docs/guides/cluster.md`)
	}
	warn("node %s can never return as it is: it would need a new certificate and an empty data directory", n.ID)
	return ok(out), nil
}

// checkUnplaceable rejects a removal that leaves more shards short of a replica than its preview has shown.
func (c *call) checkUnplaceable(cmd metadata.RemoveNode) error {
	text, err := c.query("unplaceable")
	if err != nil || text == "" {
		return err
	}
	accepted, err := strconv.Atoi(text)
	if err != nil || accepted < 0 {
		return badRequest("unplaceable must be a number of shards")
	}
	after, err := c.applyOrPreview(cmd, true)
	if err != nil {
		return err
	}
	// The removal of a drained node takes no replica away, whatever the state of the others.
	if n, _ := c.image.NodeByID(cmd.ID); c.image.Copies(n.Broker) == 0 {
		return nil
	}
	if f := c.forecast(after, true); f.Unplaceable > accepted {
		return action.Changed("without node %s, %s, which the preview did not show", cmd.ID, f.UnplaceableNote())
	}
	return nil
}

func (c *call) voters() (voters []ids.NodeID) {
	for _, m := range c.server.opts.Controller.Members(c.ctx) {
		if m.Voter {
			voters = append(voters, m.ID)
		}
	}
	return voters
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
	voters := c.voters()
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
