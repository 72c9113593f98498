package server

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/controller/api"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/server/internal/config"
)

const (
	reportService = "report"
	reportTimeout = 2 * time.Second
)

// serveReports lets other nodes ask about this node's health.
func (n *Node) serveReports() {
	if n.peers != nil {
		n.fleet.stops = append(n.fleet.stops, n.peers.Handle(reportService,
			func(context.Context, ids.NodeID, []byte) ([]byte, error) { return json.Marshal(n.ownReport()) }))
	}
}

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
	for _, f := range n.broker.Faults() {
		r.Faults = append(r.Faults, api.ReplicaReport{Shard: f.Shard, Broker: self.Broker, Problem: f.Fault.String()})
	}
	for _, s := range n.broker.Replicas() {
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
	image, addrs := n.controller.Image(), map[ids.NodeID]string{}
	for _, node := range image.Nodes() {
		if node.Available() { // waiting for another one would delay the moves that replace it
			addrs[node.ID] = node.PeerAddr
		}
	}
	for _, r := range n.askForReports(ctx, addrs, nil) {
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
	return n.askForReports(ctx, addrs, controllers)
}

// askForReports returns one report for each node in addrs, ordered by ID.
func (n *Node) askForReports(
	ctx context.Context, addrs map[ids.NodeID]string, controllers map[ids.NodeID]bool,
) []api.NodeReport {
	self := ids.NodeID(n.config.NodeID)
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	reports := make([]api.NodeReport, len(addrs))
	var wg sync.WaitGroup
	for i, id := range slices.Sorted(maps.Keys(addrs)) {
		reports[i] = api.NodeReport{Node: id, Controller: controllers[id]}
		if id == self {
			reports[i] = n.ownReport()
		} else if n.peers != nil {
			wg.Go(func() {
				var r api.NodeReport
				body, err := n.peers.Call(ctx, id, addrs[id], reportService, nil)
				if err == nil && json.Unmarshal(body, &r) == nil && r.Node == id {
					reports[i] = r
				}
			})
		}
	}
	wg.Wait()
	return reports
}
