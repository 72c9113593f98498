package server

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

const (
	usageService  = "usage"
	usageInterval = time.Second
)

// serveUsage lets other nodes ask for this broker's quota usage, and starts tracking the usage of the cluster.
func (n *Node) serveUsage(ctx context.Context) {
	if n.broker == nil {
		return
	}
	if n.peers != nil {
		n.fleet.stops = append(n.fleet.stops, n.peers.Handle(usageService, n.handleUsage))
	}
	n.runFleetTask(ctx, n.trackUsage)
}

func (n *Node) handleUsage(_ context.Context, _ ids.NodeID, request []byte) ([]byte, error) {
	var tenants []string
	if err := json.Unmarshal(request, &tenants); err != nil {
		return nil, err
	}
	return json.Marshal(n.ownUsage(tenants))
}

func (n *Node) ownUsage(tenants []string) cluster.UsageReport {
	report := cluster.UsageReport{}
	for _, tenant := range tenants {
		report[tenant] = cluster.TenantUsage{}
	}
	if n.broker != nil {
		n.broker.MeasureUsage(report)
	}
	if n.native != nil {
		n.native.MeasureUsage(report)
	}
	return report
}

// collectUsage returns the report of each live broker. It is nil for a broker that did not respond.
func (n *Node) collectUsage(ctx context.Context, tenants []string) map[ids.NodeID]cluster.UsageReport {
	if len(tenants) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	self := ids.NodeID(n.config.NodeID)
	reports := map[ids.NodeID]cluster.UsageReport{self: n.ownUsage(tenants)}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, node := range n.controller.Image().Nodes() {
		if n.peers != nil && node.Live && node.ID != self {
			wg.Go(func() {
				report := n.requestUsage(ctx, node, tenants)
				mu.Lock()
				defer mu.Unlock()
				reports[node.ID] = report
			})
		}
	}
	wg.Wait()
	return reports
}

func (n *Node) requestUsage(ctx context.Context, node cluster.Node, tenants []string) (report cluster.UsageReport) {
	body, err := json.Marshal(tenants)
	if err != nil || n.controller.Image().MetadataVersion() < cluster.MetadataV2 {
		return nil
	}
	body, err = n.peers.Call(ctx, node.ID, node.PeerAddr, usageService, body)
	if err != nil || json.Unmarshal(body, &report) != nil {
		return nil
	}
	return report
}

// tenantUsage implements api.Options.Usage.
func (n *Node) tenantUsage(ctx context.Context, tenant string) (_ cluster.TenantUsage, partial bool) {
	total := cluster.UsageReport{}
	for _, report := range n.collectUsage(ctx, []string{tenant}) {
		total.Merge(report)
		partial = partial || report == nil
	}
	return total[tenant], partial
}

// trackUsage keeps the broker's view of the cluster-wide usage current. The last report of an unreachable broker counts
// until that broker is declared down, which is when others take over its shards.
func (n *Node) trackUsage(ctx context.Context) {
	var previous map[ids.NodeID]cluster.UsageReport
	for {
		reports, total := n.collectUsage(ctx, sizeLimitedTenants(n.controller.Image())), cluster.UsageReport{}
		for node, report := range reports {
			if report == nil {
				reports[node] = previous[node]
			}
			total.Merge(reports[node])
		}
		previous = reports
		n.broker.Accounts().SetUsage(total)
		select {
		case <-ctx.Done():
			return
		case <-time.After(usageInterval):
		}
	}
}

func sizeLimitedTenants(image *cluster.Image) (names []string) {
	limited := func(n *cluster.Namespace) bool { return n.Quota.LimitsSize() }
	for _, t := range image.Tenants() {
		if t.Quota.LimitsSize() || slices.ContainsFunc(image.Namespaces(t.Name), limited) {
			names = append(names, t.Name)
		}
	}
	return names
}
