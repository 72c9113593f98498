package felixproto

import "github.com/felixlog/felix/internal/cluster"

// MeasureUsage adds the size of the cache shards that this node leads to the tenants in report. It omits the shards
// that are still loading.
func (s *Server) MeasureUsage(report cluster.UsageReport) {
	image := s.opts.Broker.Image()
	for tenant, usage := range report {
		for c := range image.CachesIn(cluster.Scope{Tenant: tenant}) {
			if topic := image.TopicByID(c.ID); topic != nil {
				usage.Add(c.Namespace, cluster.Usage{CacheBytes: s.cacheBytes(topic)})
			}
		}
	}
}

func (s *Server) cacheBytes(topic *cluster.Topic) (total int64) {
	for i := range topic.Partitions {
		total += s.caches.SizeBytes(topic.Shard(int32(i)))
	}
	return total
}
