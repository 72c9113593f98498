package broker

import (
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	usageInterval    = time.Second
	usageTimeout     = 2 * time.Second
	watermarkTimeout = time.Second
)

var (
	usageMethod     = rpc.NewMethod[[]string, metadata.UsageReport]("Broker.Usage", rpc.Control, rpc.AnyNode)
	watermarkMethod = rpc.NewMethod[rpc.Empty, []watermark]("Broker.Watermarks", rpc.Control, rpc.AnyNode)
)

// Cluster collects state from all live brokers. It also works on a standalone node, and on one that is not a broker.
type Cluster struct {
	RPC   *rpc.Endpoint
	Image func() *metadata.Image
}

// Targets returns this node and the other live brokers.
func (c Cluster) Targets() []rpc.Target {
	targets := []rpc.Target{c.RPC.Self()}
	for _, n := range c.Image().Nodes() {
		if n.Live && n.ID != c.RPC.Self().ID {
			targets = append(targets, rpc.Target{ID: n.ID, Addr: n.PeerAddr})
		}
	}
	return targets
}

// ServeUsage lets every node ask for this node's quota usage. measure adds that of the tenants in its argument.
func (c Cluster) ServeUsage(measure func(metadata.UsageReport)) (stop func()) {
	return usageMethod.Handle(c.RPC, func(_ context.Context, _ ids.NodeID, tenants []string) (metadata.UsageReport, error) {
		report := metadata.UsageReport{}
		for _, tenant := range tenants {
			report[tenant] = metadata.TenantUsage{}
		}
		measure(report)
		return report, nil
	})
}

// collectUsage returns the report of each live broker. It is nil for a broker that did not respond.
func (c Cluster) collectUsage(ctx context.Context, tenants []string) map[ids.NodeID]metadata.UsageReport {
	if len(tenants) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	reports := map[ids.NodeID]metadata.UsageReport{}
	for r := range usageMethod.Broadcast(ctx, c.RPC, c.Targets(), tenants) {
		reports[r.From.ID] = r.Value
	}
	return reports
}

// TenantUsage returns the usage of a tenant. partial reports that a live broker did not respond.
func (c Cluster) TenantUsage(ctx context.Context, tenant string) (_ metadata.TenantUsage, partial bool) {
	total := metadata.UsageReport{}
	for _, report := range c.collectUsage(ctx, []string{tenant}) {
		total.Merge(report)
		partial = partial || report == nil
	}
	return total[tenant], partial
}

// TrackUsage keeps b's view of the cluster-wide usage current until ctx is done. The last report of an unreachable
// broker counts until that broker is declared down, which is when others take over its shards.
func (c Cluster) TrackUsage(ctx context.Context, b *Broker) {
	var previous map[ids.NodeID]metadata.UsageReport
	for {
		reports, total := c.collectUsage(ctx, sizeLimitedTenants(c.Image())), metadata.UsageReport{}
		for node, report := range reports {
			if report == nil {
				reports[node] = previous[node]
			}
			total.Merge(reports[node])
		}
		previous = reports
		b.Quotas().Accounts().SetUsage(total)
		if await.Sleep(ctx, usageInterval) != nil {
			return
		}
	}
}

func sizeLimitedTenants(image *metadata.Image) (names []string) {
	limited := func(n *metadata.Namespace) bool { return n.Quota.LimitsSize() }
	for _, t := range image.Tenants() {
		if t.Quota.LimitsSize() || slices.ContainsFunc(image.Namespaces(t.Name), limited) {
			names = append(names, t.Name)
		}
	}
	return names
}

// watermark is the high watermark of a shard as Kafka clients see it.
type watermark struct {
	Topic     ids.TopicID
	Partition int32
	Offset    ids.Offset
}

// ServeWatermarks lets every node read the high watermarks of the open shards that b leads.
func (c Cluster) ServeWatermarks(b *Broker) (stop func()) {
	return watermarkMethod.Handle(c.RPC, func(context.Context, ids.NodeID, rpc.Empty) (marks []watermark, _ error) {
		for t := range b.Image().EachTopic {
			for p := range int32(len(t.Partitions)) {
				if s := b.ShardIfOpen(t, p); s != nil && t.Durable && s.Term().Ended() == nil {
					marks = append(marks, watermark{t.ID, p, RecordView{Shard: s}.Bounds().HighWatermark})
				}
			}
		}
		return marks, nil
	})
}

// HighWatermarks returns the high watermarks of the open shards on the brokers that respond within a second.
func (c Cluster) HighWatermarks() map[ids.ShardID]ids.Offset {
	ctx, cancel := context.WithTimeout(context.Background(), watermarkTimeout)
	defer cancel()
	all := map[ids.ShardID]ids.Offset{}
	for r := range watermarkMethod.Broadcast(ctx, c.RPC, c.Targets(), rpc.Empty{}) {
		for _, m := range r.Value {
			id := ids.ShardID{Topic: m.Topic, Partition: m.Partition}
			all[id] = max(all[id], m.Offset) // a deposed leader may report the shard too
		}
	}
	return all
}
