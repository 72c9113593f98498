package server

import (
	"context"

	"github.com/felixlog/felix/admin/api"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
)

func (n *Node) ownReport() api.NodeReport {
	leadership, _ := n.controller.Leadership()
	r := api.NodeReport{
		Node: ids.NodeID(n.config.NodeID), Responding: true, Version: Version,
		Controller: n.config.HasRole(config.RoleController), ControllerLeader: leadership.Local,
	}
	if problem := n.disagreement(); problem != "" {
		r.Problems = append(r.Problems, problem)
	}
	if n.broker == nil {
		return r
	}
	r.HeartbeatAge = n.fleet.options.Metrics.HeartbeatAge()
	r.DiskFull = n.reserve.Full()
	if problem := n.diskProblem(); problem != "" {
		r.Problems = append(r.Problems, problem)
	}
	self, _ := n.controller.Image().NodeByID(r.Node)
	for _, f := range n.broker.Faults().List() {
		r.Faults = append(r.Faults, api.ReplicaReport{Shard: f.Shard, Broker: self.Broker, Problem: f.Fault.String()})
	}
	for _, s := range n.broker.Status().Replicas() {
		if s.Reason != "" {
			r.Replicas = append(r.Replicas, api.ReplicaReport{Shard: s.Shard, Broker: self.Broker, Problem: s.Reason})
		}
		if s.MoveStalled {
			r.StalledMoves = append(r.StalledMoves, s.Shard)
		}
		for _, f := range s.Followers {
			if f.Lag > 0 || f.Reason != "" {
				r.Replicas = append(r.Replicas,
					api.ReplicaReport{Shard: s.Shard, Broker: f.Broker, Lag: f.Lag, Problem: f.Reason})
			}
		}
	}
	return r
}

// fullDisks returns the brokers that report a full disk.
func (n *Node) fullDisks(ctx context.Context) (full []ids.BrokerID) {
	image := n.controller.Image()
	var nodes []rpc.Target
	for _, node := range image.Nodes() {
		if node.Available() { // waiting for another one would delay the moves that replace it
			nodes = append(nodes, rpc.Target{ID: node.ID, Addr: node.PeerAddr})
		}
	}
	for _, r := range api.CollectReports(ctx, n.rpc, nodes) {
		if node, _ := image.NodeByID(r.Node); r.DiskFull {
			full = append(full, node.Broker)
		}
	}
	return full
}

// collectReports asks all brokers and configured controllers about their health. It does not need a controller majority.
func (n *Node) collectReports(ctx context.Context) []api.NodeReport {
	self := ids.NodeID(n.config.NodeID)
	addrs, controllers := map[ids.NodeID]string{self: ""}, map[ids.NodeID]bool{}
	for _, c := range n.config.Cluster.Controllers {
		addrs[ids.NodeID(c.ID)], controllers[ids.NodeID(c.ID)] = c.Addr, true
	}
	for _, node := range n.controller.Image().Nodes() {
		if addrs[node.ID] = node.PeerAddr; node.Removed {
			delete(addrs, node.ID)
		}
	}
	var nodes []rpc.Target
	for id, addr := range addrs {
		nodes = append(nodes, rpc.Target{ID: id, Addr: addr})
	}
	reports := api.CollectReports(ctx, n.rpc, nodes)
	for i, r := range reports {
		if !r.Responding {
			reports[i].Controller = controllers[r.Node]
		}
	}
	return reports
}

// measureUsage adds this node's quota usage to report.
func (n *Node) measureUsage(report metadata.UsageReport) {
	if n.broker != nil {
		n.broker.MeasureUsage(report)
	}
	if n.caches != nil {
		n.caches.MeasureUsage(report)
	}
}
