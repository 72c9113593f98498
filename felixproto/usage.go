package felixproto

import "github.com/felixlog/felix/internal/cluster"

// MeasureUsage adds the size of the cache shards that this node leads to the tenants in report. It starts loading the
// shards that have not been used since startup, so that a later call includes them.
func (s *Server) MeasureUsage(report cluster.UsageReport) {
	image := s.opts.Broker.Image()
	for tenant, usage := range report {
		for c := range image.CachesIn(cluster.Scope{Tenant: tenant}) {
			if topic := image.TopicByID(c.ID); topic != nil {
				usage.Add(c.Namespace, cluster.Usage{CacheBytes: s.cacheBytes(tenant, topic)})
			}
		}
	}
}

func (s *Server) cacheBytes(tenant string, topic *cluster.Topic) (total int64) {
	for i := range topic.Partitions {
		if topic.Partitions[i].Leader != s.opts.Broker.Self() {
			continue
		}
		if table, err := s.caches.Table(tenant, topic.Shard(int32(i)), topic.Durable); err == nil {
			if table.SizeBytes() == 0 {
				table.Load()
			}
			total += table.SizeBytes()
		}
	}
	return total
}
