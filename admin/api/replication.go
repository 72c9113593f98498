package api

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	// maxListedFaults limits the faulty replicas that the replication report names.
	maxListedFaults = 100
	// maxExamples limits the unhealthy shards in a summary.
	maxExamples = 10
	// notServing means that a live leader reports that it does not serve the shard.
	notServing metadata.OfflineReason = "not_serving"
)

// healthView combines the metadata with the reports of the nodes. The reports keep it accurate while the controllers
// have no majority and cannot update the metadata.
type healthView struct {
	image   *metadata.Image // with the nodes that did not respond marked as unreachable
	reports []health.NodeReport
	health.Replicas
	stalled      map[ids.ShardID]bool    // moves without progress
	unrepairable map[ids.ShardID]bool    // shards with damage that no replica can repair
	missing      map[health.Replica]bool // replicas with a log that has lost its files
}

func newHealthView(m *metadata.Image, reports []health.NodeReport) *healthView {
	h := &healthView{reports: reports, Replicas: health.IndexReplicas(m, reports)}
	h.stalled, h.unrepairable, h.missing = map[ids.ShardID]bool{}, map[ids.ShardID]bool{}, map[health.Replica]bool{}
	b := metadata.NewBuilder(m)
	for _, report := range reports {
		for _, id := range report.StalledMoves {
			h.stalled[id] = true
		}
		n, isBroker := m.NodeByID(report.Node)
		if isBroker && !report.Responding {
			n.Unreachable, n.Stopping = true, false
			b.PutNode(n)
		}
		for _, f := range report.Faults {
			id := f.Shard.WithKind(ids.RecordLog)
			if f.Missing {
				h.missing[health.Replica{Shard: id, Broker: f.Broker}] = true
			}
			if f.Unrepairable {
				h.unrepairable[id] = true
			}
		}
	}
	h.image = b.Build(m.Version())
	return h
}

func getReplication(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	only, err := c.boolQuery("under_replicated")
	summary, summaryErr := c.boolQuery("summary")
	if err := cmp.Or(err, summaryErr); err != nil {
		return response{}, err
	}
	reports := c.server.opts.Reports(c.ctx)
	// A node may have handed over its shards and exited meanwhile. In an older image it would still lead them.
	c.image = c.server.opts.Controller.Image()
	p, from, err := c.shardsPage("replication")
	if err != nil {
		return response{}, err
	}
	h := newHealthView(c.image, reports)
	if only {
		from = filter(from, h.underReplicated)
	}
	list := paginate(p, from, shard.key, func(s shard) any { return h.replicationOf(s) })
	out := apitypes.ReplicationPage{Items: []apitypes.Replication{}, NextCursor: list.nextCursor, Nodes: h.nodes()}
	for item := range list.items {
		out.Items = append(out.Items, item.(apitypes.Replication))
	}
	for range filter(allShards(c.image), h.underReplicated) {
		out.UnderReplicated++
	}
	for _, t := range c.image.CoordinatorTopics() {
		out.Internal += len(t.Partitions)
	}
	out.Faults, out.Faulty = h.faults()
	out.TierProblems = h.tierProblems()
	out.Upgrade = upgradeNotice(c.image, h.reports)
	if summary {
		out.Summary = h.summarize(c.image, c.plan(c.image))
	}
	return ok(out), nil
}

// summarize counts the shards. plan is that of m, which unlike h.image has no node marked as unreachable by its report.
func (h *healthView) summarize(m *metadata.Image, plan *placement.Plan) *apitypes.ShardSummary {
	out := &apitypes.ShardSummary{Examples: []apitypes.Replication{}}
	// Internal shards come last, because they alone would fill the list.
	var offline, ordinary, internal []shard
	for s := range allShards(m) {
		examples := &internal
		if !metadata.IsCoordinatorTopic(s.topic.ID) {
			out.Total++
			examples = &ordinary
		}
		if len(plan.Unplaceable) > 0 && planOf(m, plan, nil, s).Action == actionUnplaceable {
			out.Unplaceable++
		}
		if h.offline(s) != metadata.Online {
			out.Offline++
			examples = &offline
		}
		if len(*examples) < maxExamples && h.underReplicated(s) {
			*examples = append(*examples, s)
		}
	}
	all := slices.Concat(offline, ordinary, internal)
	for _, s := range all[:min(len(all), maxExamples)] {
		out.Examples = append(out.Examples, h.replicationOf(s))
	}
	return out
}

func (h *healthView) unavailable(b ids.BrokerID) bool {
	n, _ := h.image.Node(b)
	return !n.Live || h.cutOff(b)
}

// cutOff reports whether other nodes cannot reach b although it still holds its lease.
func (h *healthView) cutOff(b ids.BrokerID) bool {
	n, _ := h.image.Node(b)
	return n.Live && n.Unreachable && !n.Stopping
}

// current returns the number of working replicas of s that are in sync.
func (h *healthView) current(s shard) (n int) {
	for _, b := range s.partition().InSync() {
		if !h.unavailable(b) && !h.Halted(s.id(), b) && !h.Opening(s.id(), b) {
			n++
		}
	}
	return n
}

func (s shard) desiredReplicas() int {
	if !s.topic.Durable {
		return 1
	}
	return s.topic.ReplicationFactor
}

func (h *healthView) offline(s shard) metadata.OfflineReason {
	reason := h.image.Offline(s.topic, s.partition())
	if reason == metadata.Online && h.Problems[health.Replica{Shard: s.id(), Broker: s.partition().Leader}] != "" {
		return notServing
	}
	return reason
}

func (h *healthView) underReplicated(s shard) bool {
	return h.current(s) < s.desiredReplicas() || h.offline(s) != metadata.Online
}

func (h *healthView) replicationOf(s shard) apitypes.Replication {
	m, p := h.image, s.partition()
	out := apitypes.Replication{
		ShardName: s.name(), Leader: nodeName(m, p.Leader), Desired: s.desiredReplicas(), Current: h.current(s),
		UnderReplicated: h.underReplicated(s), Offline: string(h.offline(s)),
		Unavailable: []string{}, Halted: []string{}, Restoring: nodeNames(m, learners(p)),
		Lagging: nodeNames(m, p.Lagging()), Recovering: nodeNames(m, p.Recovering()), Withdrawn: nodeNames(m, p.Withdrawn()),
	}
	for _, b := range slices.Concat(p.Replicas, learners(p)) {
		id, name := health.Replica{Shard: s.id(), Broker: b}, nodeName(m, b)
		if h.unavailable(b) {
			out.Unavailable = append(out.Unavailable, name)
		} else if h.Halted(s.id(), b) {
			out.Halted = append(out.Halted, name)
		}
		if lag, problem := h.Progress[id].Lag, cmp.Or(h.Problems[id], h.Progress[id].Problem); lag > 0 || problem != "" {
			out.Details = append(out.Details, apitypes.ReplicaDetail{Node: name, LagRecords: lag, Problem: problem})
		}
	}
	if s.topic.KeepsFormerLevel(p) {
		out.FormerConsistency = consistencyName(p.Former())
	}
	out.Remedy = h.shardRemedy(s, &out)
	return out
}

func (h *healthView) nodes() (out []apitypes.NodeHealth) {
	lag := map[ids.BrokerID]int64{}
	for id, r := range h.Progress {
		lag[id.Broker] += r.Lag
	}
	for _, r := range withAuthorityNotices(h.reports) {
		row := apitypes.NodeHealth{
			NodeID: string(r.Node), Roles: []string{}, Responding: r.Responding, ControllerLeader: r.ControllerLeader,
			Version: r.Version, CatchingUp: r.CatchingUp, Stopping: r.StopRequested,
			Problems: r.Problems, Notices: r.Notices, NoticeKinds: r.NoticeKinds,
			DiskUsedBytes: r.DiskUsedBytes, DiskTotalBytes: r.DiskTotalBytes,
		}
		if r.HeartbeatAge > 0 {
			row.HeartbeatAgeMillis = new(r.HeartbeatAge.Milliseconds())
		}
		if n, isBroker := h.image.NodeByID(r.Node); isBroker {
			load := h.image.Load(n.Broker)
			row.Roles, row.Zone = append(row.Roles, "broker"), n.Rack
			row.Leaders, row.Replicas, row.LagRecords = load.Leaders, load.Replicas, lag[n.Broker]
		}
		if r.Controller {
			row.Roles = append(row.Roles, "controller")
		}
		out = append(out, row)
	}
	return out
}

// withAuthorityNotices returns a copy of reports, with a notice for each node whose CAs differ from those of most
// nodes. Such a node can look healthy until its connections are opened again. It is not a problem, because a rolling
// replacement of a CA passes through this state and must be able to wait for health.
func withAuthorityNotices(reports []health.NodeReport) []health.NodeReport {
	counts := map[string]int{}
	var usual health.NodeReport
	for _, r := range reports {
		if r.Authorities == "" {
			continue
		}
		counts[r.Authorities]++
		if counts[r.Authorities] > counts[usual.Authorities] {
			usual = r
		}
	}
	reports = slices.Clone(reports)
	for i := range reports {
		if r := &reports[i]; r.Authorities != "" && r.Authorities != usual.Authorities {
			r.Notices, r.NoticeKinds = slices.Clip(r.Notices), slices.Clip(r.NoticeKinds)
			r.AddNotices(apitypes.NoticeCertificate, "has different CAs from "+string(usual.Node)+", so nodes or "+
				"clients may reject it; install the current .pem and .key files on every node before any further step")
		}
	}
	return reports
}

// faults returns the first maxListedFaults storage faults in the cluster, and their total number.
func (h *healthView) faults() (listed []apitypes.ShardFault, total int) {
	byShard := map[ids.ShardID][]health.ReplicaReport{}
	for _, r := range h.reports {
		for _, f := range r.Faults {
			// The same fault of a replica's record log and queue log counts once.
			if f.Shard = f.Shard.WithKind(ids.RecordLog); !slices.Contains(byShard[f.Shard], f) {
				byShard[f.Shard] = append(byShard[f.Shard], f)
			}
		}
	}
	for s := range allShards(h.image) {
		for _, f := range byShard[s.id()] {
			if total++; total <= maxListedFaults {
				listed = append(listed, apitypes.ShardFault{
					ShardName: s.name(), Node: nodeName(h.image, f.Broker), Fault: f.Problem, Remedy: h.faultRemedy(s, f),
				})
			}
		}
	}
	return listed, total
}
