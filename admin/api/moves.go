package api

import (
	"cmp"
	"math"
	"net/http"
	"slices"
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

// Steps of a move, besides actionRestoring.
const (
	stepStaged    = "staged"
	stepReplacing = "replacing"
	stepCancel    = "cancel"
)

// applyOrPreview commits cmd, unless dryRun is set, and returns the image that results from it.
func (c *call) applyOrPreview(cmd metadata.Command, dryRun bool) (*metadata.Image, error) {
	m, res := controller.Execute(c.image, cmd)
	// cmd was derived from c.image, so it must be valid there too. During a move, that image lists the old and the new
	// replicas. The controller would accept a target with all of them if the move had ended meanwhile.
	if err := firstError(res); err != nil || dryRun {
		return m, err
	}
	res, err := c.propose(cmd)
	return c.server.opts.Controller.Image(), cmp.Or(err, firstError(res))
}

// firstError returns the error of a command, or else that of its first failed item.
func firstError(res metadata.Result) error {
	err := res.Err
	for _, item := range res.Items {
		err = cmp.Or(err, item.Err)
	}
	return err
}

func (c *call) plan(m *metadata.Image) *placement.Plan {
	conditions := placement.Conditions{Lost: c.server.opts.Lost()}
	plan := placement.New(m, conditions)
	isCritical := func(n metadata.Node) bool { return n.DiskLevel == metadata.DiskCritical }
	if len(plan.Moves) == 0 && !slices.ContainsFunc(m.Nodes(), isCritical) {
		return plan // the sizes would change nothing
	}
	conditions.Disks = c.server.opts.Disks(c.ctx)
	return placement.New(m, conditions)
}

func listMoves(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	control := c.image.MoveControl()
	out := apitypes.Moves{
		Paused: c.image.PlacementPaused(), CopiesPaused: control.CopiesPaused, BytesPerSecond: control.BytesPerSecond,
		Rebalance: control.Rebalance.String(), Waiting: len(c.plan(c.image).Moves), Items: []apitypes.Move{},
	}
	var h *healthView
	for s := range filter(allShards(c.image), func(s shard) bool { return s.partition().Moving() }) {
		if h == nil {
			h = newHealthView(c.image, c.server.opts.Reports(c.ctx))
		}
		out.Items = append(out.Items, h.moveOf(s))
	}
	return ok(out), nil
}

func stepOf(p *metadata.Partition) string {
	switch {
	case len(learners(p)) == 0:
		return stepReplacing
	case p.MoveReason() == metadata.MoveRestore:
		return actionRestoring
	}
	return stepStaged
}

func (h *healthView) moveOf(s shard) apitypes.Move {
	m, p := h.image, s.partition()
	out := apitypes.Move{
		ShardName: s.name(), Leader: nodeName(m, p.Leader), Generation: int64(p.Epoch),
		Destination: nodeName(m, append(metadata.Subtract(p.Target(), p.Origin()), p.Target()[0])[0]),
		Origin:      nodeNames(m, p.Origin()), Target: nodeNames(m, p.Target()),
		Step: stepOf(p), Reason: p.MoveReason().String(), Problem: string(m.Offline(s.topic, p)),
	}
	for _, b := range p.Replicas { // a change of the replica set needs a working majority
		if h.Halted(s.id(), b) && h.current(s) <= len(p.Replicas)/2 {
			out.Problem = nodeName(m, b) + ": " + h.Progress[health.Replica{Shard: s.id(), Broker: b}].Problem
		}
	}
	var lag int64
	for _, b := range learners(p) {
		report := h.Progress[health.Replica{Shard: s.id(), Broker: b}]
		if lag += report.Lag; h.Halted(s.id(), b) || h.unavailable(b) || report.Problem == "unreachable" {
			out.Problem = nodeName(m, b) + ": " + cmp.Or(report.Problem, "unreachable")
		}
	}
	if h.stalled[s.id()] {
		out.Problem = cmp.Or(out.Problem, "no progress")
		out.Remedy = "check the disks of its replicas and the network between them, or run felixctl placement cancel"
	}
	for _, b := range learners(p) {
		problem := h.Progress[health.Replica{Shard: s.id(), Broker: b}].Problem
		if strings.HasPrefix(problem, apitypes.RestartedPrefix) {
			out.Problem = cmp.Or(out.Problem, nodeName(m, b)+": "+problem)
		}
	}
	if !h.unavailable(p.Leader) {
		out.LagRecords = &lag
	}
	return out
}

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
	placed := false
	if kind == kindCache {
		if placed, err = c.placeCache(&req, index); err != nil {
			return response{}, err
		}
	}
	s, err := c.findShard(req.TenantID, req.Namespace, req.Stream, kind, index)
	if err != nil {
		return response{}, err
	}
	if placed && nodeName(c.image, s.partition().Leader) == req.Destination {
		// The caller could not know where the shard would start, so this is no conflict.
		zones := countZones(c.image, s.partition().Replicas)
		return ok(apitypes.MoveResult{
			Step: stepStaged, DryRun: req.DryRun, Assignment: assignmentOf(c.image, s), ZonesBefore: zones, ZonesAfter: zones,
		}), nil
	}
	target, err := c.targetOf(s, &req)
	if err != nil {
		return response{}, err
	}
	if !req.Force {
		if err := c.checkSpace(s, target); err != nil {
			return response{}, err
		}
	}
	return c.move(s, target, metadata.MoveOperator, apitypes.MoveResult{Step: stepStaged, DryRun: req.DryRun})
}

// placeCache gives the cache of a move its shards if it has never been used, and updates c.image.
func (c *call) placeCache(req *apitypes.MoveRequest, index int64) (placed bool, _ error) {
	cache := c.image.Cache(req.TenantID, req.Namespace, req.Stream)
	if cache == nil || index >= int64(cache.Shards) || c.image.TopicByID(cache.ID) != nil {
		return false, nil
	}
	cmd := metadata.PlaceCache{Tenant: cache.Tenant, Namespace: cache.Namespace, Name: cache.Name}
	image, err := c.applyOrPreview(cmd, req.DryRun)
	if err != nil {
		return false, err
	}
	c.image = image
	return true, nil
}

// checkSpace fails if a broker that target adds to s lacks the disk space.
func (c *call) checkSpace(s shard, target []ids.BrokerID) error {
	for _, b := range metadata.Subtract(target, s.partition().Planned()) {
		conditions := placement.Conditions{Lost: c.server.opts.Lost(), Disks: c.server.opts.Disks(c.ctx)}
		if bytes, ok := placement.HasSpace(c.image, conditions, s.id(), b); !ok {
			return newError(http.StatusConflict, codeNoSpace, "the replica needs %s, which would take the disk of %s above "+
				"%d%%: choose another node, free space there, or force the move",
				units.FormatBytes(bytes), nodeName(c.image, b), placement.CriticalPercent)
		}
	}
	return nil
}

// targetOf returns the replica set that req asks for.
func (c *call) targetOf(s shard, req *apitypes.MoveRequest) ([]ids.BrokerID, error) {
	p := s.partition()
	to, exists := c.image.NodeByID(ids.NodeID(req.Destination))
	source := slices.Index(nodeNames(c.image, p.Replicas), req.Source)
	isReplica := slices.Contains(p.Replicas, to.Broker)
	switch {
	case !exists || to.Removed:
		return nil, newError(http.StatusNotFound, codeUnknownNode, "node %s does not exist", truncate(req.Destination))
	case p.Leader == to.Broker:
		return nil, newError(http.StatusConflict, codeAlreadyLeader, "node %s is already the shard's leader", to.ID)
	case !to.Eligible():
		return nil, newError(http.StatusConflict, codeDestinationNotLive, "node %s is unavailable or draining", to.ID)
	case req.Source != "" && (source < 0 || isReplica):
		return nil, badRequest("the source must have a replica of the shard, and the destination must not")
	case !s.topic.Durable:
		return []ids.BrokerID{to.Broker}, nil
	case req.Source != "":
		return slices.Replace(slices.Clone(p.Replicas), source, source+1, to.Broker), nil
	case isReplica:
		return placement.Prefer(p.Replicas, to.Broker), nil
	}
	return placement.Prefer(metadata.Subtract(p.Replicas, []ids.BrokerID{p.Leader}), to.Broker), nil
}

func cancelMove(c *call) (response, error) {
	s, err := c.shardInPath()
	if err != nil {
		return response{}, err
	}
	if !s.partition().Moving() {
		return response{}, newError(http.StatusConflict, codeNotMoving, "the shard is not moving")
	}
	for _, b := range s.partition().Origin() {
		n, _ := c.image.Node(b)
		if n.Draining && !slices.Contains(s.partition().Target(), b) && !c.image.PlacementPaused() {
			return response{}, newError(http.StatusConflict, codeDraining, "the move would start again at once, because "+
				"%s is draining: end the drain first with felixctl node undrain, or pause placement", n.ID)
		}
	}
	return c.move(s, s.partition().Origin(), metadata.MoveRollback, apitypes.MoveResult{Step: stepCancel})
}

// move sets the target of s on behalf of an operator, and responds with the completed out.
func (c *call) move(s shard, to []ids.BrokerID, reason metadata.MoveReason, out apitypes.MoveResult) (response, error) {
	from := s.partition().Planned()
	m, err := c.applyOrPreview(metadata.MoveShards{Limits: c.server.opts.MoveLimits, Moves: []metadata.ShardMove{
		{Topic: s.topic.ID, Partition: int32(s.index), From: from, To: to, Reason: reason, Pin: true},
	}}, out.DryRun)
	if err != nil {
		return response{}, err
	}
	s.topic = cmp.Or(m.TopicByID(s.topic.ID), s.topic)
	out.Assignment, out.ZonesBefore, out.ZonesAfter = assignmentOf(m, s), countZones(m, from), countZones(m, to)
	return ok(out), nil
}

func countZones(m *metadata.Image, set []ids.BrokerID) int {
	zones := map[string]bool{}
	for _, b := range set {
		if n, _ := m.Node(b); n.Rack != "" {
			zones[n.Rack] = true
		}
	}
	return len(zones)
}

func throttleMoves(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	var req apitypes.ThrottleRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	if valueOr(req.BytesPerSecond, 0) < 0 {
		return response{}, badRequest("bytes_per_second must not be negative")
	}
	m, err := c.applyOrPreview(metadata.ThrottleMoves(req), false)
	if err != nil {
		return response{}, err
	}
	control := m.MoveControl()
	return ok(apitypes.Throttle{BytesPerSecond: control.BytesPerSecond, CopiesPaused: control.CopiesPaused}), nil
}
