package api

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

const reportTimeout = 2 * time.Second

var reportMethod = rpc.NewMethod[rpc.Empty, NodeReport]("Health.Report", rpc.Control, rpc.AnyNode)

// ServeReport lets every node ask about this node's health.
func ServeReport(e *rpc.Endpoint, report func() NodeReport) (stop func()) {
	return reportMethod.Handle(e, func(context.Context, ids.NodeID, rpc.Empty) (NodeReport, error) {
		return report(), nil
	})
}

// CollectReports returns one report for each node, ordered by ID. That of a node that does not respond has only its ID.
func CollectReports(ctx context.Context, e *rpc.Endpoint, nodes []rpc.Target) (reports []NodeReport) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	for r := range reportMethod.Broadcast(ctx, e, nodes, rpc.Empty{}) {
		if r.Err != nil || r.Value.Node != r.From.ID {
			r.Value = NodeReport{Node: r.From.ID}
		}
		reports = append(reports, r.Value)
	}
	slices.SortFunc(reports, func(a, b NodeReport) int { return cmp.Compare(a.Node, b.Node) })
	return reports
}
