package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/agreement"
	"github.com/felixlog/felix/controller/liveness"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const reportTimeout = 2 * time.Second

var reportMethod = rpc.NewMethod[rpc.Empty, NodeReport]("Health.Report", rpc.Control)

// Node holds the components whose state makes up a node's health.
type Node struct {
	ID           ids.NodeID
	Version      string
	Memory       *budget.Node
	IsController bool
	Controller   *controller.Controller
	Agreement    *agreement.Checker
	Heartbeats   *liveness.Metrics
	Broker       *broker.Broker  // nil without the broker role
	Agent        *liveness.Agent // nil on a standalone node and without the broker role
	StopGate     *StopGate
	UnusedVolume string // a warning about the development container's mounts, or ""
	NoCluster    string // a warning that the development container seems to be one of several, or ""

	QueueWarnings       func(context.Context) []string // called only with a Broker
	TransactionWarnings func() []string                // called only with a Broker
	MirrorWarnings      func() []string                // optional
	LookupNotices       func() []string                // about the host names of other nodes; optional
	LogNotices          func() []string                // about the node's own log output; optional
	OutOfInodes         func() bool                    // called only while the disk is full
	Shortage            func() liveness.Shortage

	// Certificates is optional. Its problems affect status but no probe, because a restart does not renew a certificate.
	Certificates func() (problems, notices []string)
	Authorities  func() string // see NodeReport; set together with Certificates
}

// Serve lets every node ask about this node's health.
func (n *Node) Serve(e *rpc.Endpoint) (stop func()) {
	stopReports := reportMethod.Handle(e, func(ctx context.Context, _ ids.NodeID, _ rpc.Empty) (NodeReport, error) {
		return n.report(ctx), nil
	})
	stopAccounts := accountsMethod.Handle(e, n.accounts)
	stopVersions := imageVersionMethod.Handle(e, n.imageVersion)
	stopDisk := diskMethod.Handle(e, n.disk)
	stopChecks := n.serveTierChecks(e)
	return func() {
		stopDisk()
		stopChecks()
		stopReports()
		stopAccounts()
		stopVersions()
	}
}

// Faults returns the number of this node's logs that have a storage fault.
func (n *Node) Faults() int {
	if n.Broker == nil {
		return 0
	}
	return len(n.Broker.Faults().List())
}

// diskProblem describes a broker's stalled, full or slow disk and the remedy, or returns "".
func (n *Node) diskProblem() string {
	const remedy = "; check it, or move the node's partitions away with felixctl node drain"
	switch {
	case n.Broker.Health().DiskStalled():
		return "disk is not responding" + remedy
	case n.Broker.Health().DiskFull() && n.OutOfInodes():
		return "disk is full: " + diskreserve.InodesRemedy
	case n.Broker.Health().DiskFull():
		return "disk is full; " + fullDiskRemedy(n.Broker.Tier().Status(), n.hasTieredTopics())
	case n.Broker.Health().DiskSlow():
		return "disk is slow" + remedy
	default:
		return ""
	}
}

// Problem describes what keeps this broker from serving or replicating, or returns "".
func (n *Node) Problem() string {
	switch {
	case n.Agent == nil:
		return n.Agreement.Problem()
	case n.diskProblem() != "":
		return n.diskProblem()
	case !n.Agent.Valid():
		return "no lease; check the connection to the controllers"
	case n.Broker.Status().Replication().Stuck > 0:
		return "a partition that this node leads is offline; see felixctl cluster status"
	case n.Broker.Status().Replication().Halted > 0:
		return "a follower has diverged and is halted; see felixctl cluster status"
	case n.Broker.Status().Replication().StalledMoves > 0:
		return "a partition move is stalled; see felixctl placement moves"
	default:
		return n.Agreement.Problem()
	}
}

func (n *Node) report(ctx context.Context) NodeReport {
	leadership, _ := n.Controller.Leadership()
	r := NodeReport{
		Node: n.ID, Responding: true, Version: n.Version,
		Controller: n.IsController, ControllerLeader: leadership.Local,
	}
	r.AddNotices(apitypes.NoticeLimit, n.rejections()...)
	if problem := n.Agreement.Problem(); problem != "" {
		r.Problems = append(r.Problems, problem)
	}
	for _, id := range n.Controller.ContradictedMembers() {
		r.Problems = append(r.Problems, fmt.Sprintf("%s has stopped because it has metadata changes that this node lacks; "+
			`keep its data directory, and see "Metadata differs" in docs/guides/recovery.md`, id))
	}
	n.StopGate.addTo(&r)
	if n.UnusedVolume != "" {
		r.AddNotices(apitypes.NoticeVolume, n.UnusedVolume)
	}
	if n.NoCluster != "" {
		r.AddNotices(apitypes.NoticeBrokers, n.NoCluster)
	}
	if leadership.Local { // one node reports for the cluster
		r.AddNotices(apitypes.NoticeReplicas, quorumPairs(n.Controller.Image())...)
		r.AddNotices(apitypes.NoticeReplicas, brokerPair(n.Controller.Image())...)
		shortage := n.Shortage()
		r.AddNotices(apitypes.NoticeDisk, waitingNotices(n.Controller.Image(), shortage.Waiting)...)
		r.AddNotices(apitypes.NoticeDisk, overfullNotices(n.Controller.Image(), shortage.Overfull)...)
		r.AddNotices(apitypes.NoticeDisk, crowdedNotices(n.Controller.Image(), shortage.Crowded)...)
	}
	if n.Certificates != nil {
		problems, notices := n.Certificates()
		r.Problems = append(r.Problems, problems...)
		r.AddNotices(apitypes.NoticeCertificate, notices...)
		r.Authorities = n.Authorities()
	}
	if n.LookupNotices != nil {
		r.AddNotices(apitypes.NoticeNetwork, n.LookupNotices()...)
	}
	if n.LogNotices != nil {
		r.AddNotices(apitypes.NoticeLogging, n.LogNotices()...)
	}
	if n.MirrorWarnings != nil {
		r.AddNotices(apitypes.NoticeMirror, n.MirrorWarnings()...)
	}
	if n.Broker == nil {
		return r
	}
	r.AddNotices(apitypes.NoticeLimit, n.TransactionWarnings()...)
	r.AddNotices(apitypes.NoticeLimit, n.Broker.Status().RecordIDNotices()...)
	r.AddNotices(apitypes.NoticeNetwork, n.Broker.NetworkNotices()...)
	r.AddNotices(apitypes.NoticeState, n.Broker.StateNotices()...)
	if n.Opening() == "" { // the check could wait for a log
		r.AddNotices(apitypes.NoticeQueue, n.QueueWarnings(ctx)...)
	}
	if unknown := n.Broker.Files().UnknownTopics(); len(unknown) > 0 && n.Agent != nil {
		r.AddNotices(apitypes.NoticeMetadata, fmt.Sprintf("has the files of topics that the metadata does not list: %d, "+
			`such as shards/%s; if a topic is missing, delete nothing and see "Metadata differs" in docs/guides/recovery.md`,
			len(unknown), unknown[0]))
	}
	r.HeartbeatAge = n.Heartbeats.HeartbeatAge()
	r.DiskFull = n.Broker.Health().DiskFull()
	r.DiskUsedBytes, r.DiskTotalBytes = n.diskUse()
	if problem := n.diskProblem(); problem != "" {
		r.Problems = append(r.Problems, problem)
	}
	if pending := n.CatchingUp(); pending != "" {
		r.Problems, r.CatchingUp = append(r.Problems, pending), true
	}
	self, _ := n.Controller.Image().NodeByID(r.Node)
	r.Tier = tierReports(n.Broker.Tier().Status(), n.Controller.Image().Tiering().Nodes[n.Broker.Self()])
	n.addStorage(&r, self.Broker)
	n.addOpeningFollowers(&r)
	for _, s := range n.Broker.Status().Replicas() {
		if s.Reason != "" && !s.ChangingLeader {
			r.Replicas = append(r.Replicas, ReplicaReport{Shard: s.Shard, Broker: self.Broker, Problem: s.Reason})
		}
		if s.MoveStalled {
			r.StalledMoves = append(r.StalledMoves, s.Shard)
		}
		for _, f := range s.Followers {
			if f.Lag > 0 || f.Reason != "" {
				r.Replicas = append(r.Replicas,
					ReplicaReport{Shard: s.Shard, Broker: f.Broker, Lag: f.Lag, Problem: f.Reason})
			}
		}
	}
	return r
}

// addOpeningFollowers adds this broker's followers that are opening their logs. Their leaders cannot tell that from a
// fault.
func (n *Node) addOpeningFollowers(r *NodeReport) {
	self, unready := n.Broker.Self(), n.Broker.Status().Unready()
	image := n.Controller.Image() // at least as new as those replicas, so it has their partitions
	for id, u := range unready {
		t := image.TopicByID(id.Topic)
		if t != nil && u.Reason == broker.ReasonOpening && t.Partitions[id.Partition].Leader != self {
			r.Replicas = append(r.Replicas, ReplicaReport{Shard: id, Broker: self, Problem: string(u.Reason)})
		}
	}
}

// addStorage adds the faults of this broker's logs, and the extents of those that an operator may have to give up.
func (n *Node) addStorage(r *NodeReport, self ids.BrokerID) {
	for _, f := range n.Broker.Faults().List() {
		d := n.Broker.Status().Diagnose(f)
		problem := f.Fault.String()
		if n.Broker.Faults().NeedsNewerRelease(f.Shard) {
			problem = "newer_format"
		} else if n.Broker.Faults().AheadOfMetadata(f.Shard) {
			problem = "later_epoch"
		}
		r.Faults = append(r.Faults, ReplicaReport{
			Shard: f.Shard, Broker: self, Problem: problem, Missing: d.Missing, Unrepairable: d.Unrepairable,
			LastCopy: d.LastCopy,
		})
		if d.Missing && f.Shard.Kind == ids.RecordLog {
			r.Extents = append(r.Extents, LogExtent{Shard: f.Shard, Epoch: ids.NoEpoch, FormerEnd: d.SyncedEnd})
		}
	}
	for id, b := range n.Broker.Status().OfflineBounds(n.Controller.Image()) {
		r.Extents = append(r.Extents, LogExtent{Shard: id, Epoch: b.Epoch, End: b.End})
	}
}

// Cluster collects the reports of all nodes, including this one.
type Cluster struct {
	RPC   *rpc.Endpoint
	Image func() *metadata.Image
	Seeds []controller.Member // the configured controllers
	// Members returns the current controllers, which differ from Seeds after one was added or removed.
	Members func() []controller.Member
}

func (c Cluster) controllers() []controller.Member {
	if members := c.Members(); len(members) > 0 {
		return members
	}
	return c.Seeds
}

// Reports asks all brokers and controllers about their health. It does not need a controller majority.
func (c Cluster) Reports(ctx context.Context) []NodeReport {
	controllers := c.controllers()
	reports := c.collect(ctx, c.targets(controllers))
	for i, r := range reports {
		if !r.Responding {
			reports[i].Controller = slices.ContainsFunc(controllers, func(m controller.Member) bool { return m.ID == r.Node })
		}
	}
	return reports
}

// targets returns this node, all brokers and the controllers.
func (c Cluster) targets(controllers []controller.Member) (nodes []rpc.Target) {
	addrs := map[ids.NodeID]string{c.RPC.Self().ID: ""}
	for _, m := range controllers {
		addrs[m.ID] = m.Addr
	}
	for _, node := range c.Image().Nodes() {
		if addrs[node.ID] = node.PeerAddr; node.Removed {
			delete(addrs, node.ID)
		}
	}
	for id, addr := range addrs {
		nodes = append(nodes, rpc.Target{ID: id, Addr: addr})
	}
	return nodes
}

// collect returns one report for each node, ordered by ID. That of a node that does not respond has only its ID.
func (c Cluster) collect(ctx context.Context, nodes []rpc.Target) (reports []NodeReport) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	for r := range reportMethod.Broadcast(ctx, c.RPC, nodes, rpc.Empty{}) {
		if r.Err != nil || r.Value.Node != r.From.ID {
			r.Value = NodeReport{Node: r.From.ID}
		}
		reports = append(reports, r.Value)
	}
	slices.SortFunc(reports, func(a, b NodeReport) int { return cmp.Compare(a.Node, b.Node) })
	return reports
}
