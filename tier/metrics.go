package tier

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	uploadedBytes, uploadedObjects prometheus.Counter
	downloadedBytes                prometheus.Counter
	deletedObjects, orphans        prometheus.Counter
	repairs                        prometheus.Counter
	cacheHits, cacheMisses         prometheus.Counter
	errors                         *prometheus.CounterVec
}

func newMetrics(s *Service) *metrics {
	const prefix = "felix_tier_"
	f := promauto.With(s.opts.Registerer)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: prefix + name + "_total", Help: help})
	}
	gauge := func(name, help string, value func() float64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: prefix + name, Help: help}, value)
	}
	gauge("upload_lag_bytes", "Bytes that are due for upload, in the shards that this node leads.", func() (sum float64) {
		for _, shard := range s.Status().Shards {
			sum += float64(shard.LagBytes)
		}
		return sum
	})
	gauge("upload_lag_seconds", "Longest time for which a shard that this node leads has had an upload due.",
		func() (longest float64) {
			for _, shard := range s.Status().Shards {
				longest = max(longest, shard.Lag.Seconds())
			}
			return longest
		})
	gauge("damaged_shards", "Shards in which this node has found a missing or corrupt object.", func() float64 {
		damaged := map[string]bool{}
		for _, p := range s.Status().Problems {
			if p.Kind == Damage && p.Op != OpConnect {
				damaged[p.Shard.String()] = true
			}
		}
		return float64(len(damaged))
	})
	gauge("store_unusable", "1 if this node cannot reach the object store, sees another one, or needs one and has none.",
		func() float64 {
			if s.store.problem() != nil {
				return 1
			}
			return 0
		})
	gauge("not_owner",
		"1 if this cluster is a copy, if the object store is outdated, or if the nodes' URLs for it differ.",
		func() float64 {
			if kind := kindOf(s.owner.problem()); kind == Copy || kind == OutdatedStore || kind == SplitStore {
				return 1
			}
			return 0
		})
	gauge("cache_bytes", "Disk space of the downloaded records.", func() float64 {
		return float64(s.cache.usedDiskBytes())
	})
	m := &metrics{
		uploadedBytes:   counter("uploaded_bytes", "Bytes of records written to the object store."),
		uploadedObjects: counter("uploaded_objects", "Objects with records written to the object store."),
		downloadedBytes: counter("downloaded_bytes", "Bytes of records read from the object store."),
		deletedObjects:  counter("deleted_objects", "Objects deleted by retention, or with their topic."),
		orphans:         counter("orphans", "Objects deleted because no manifest listed them."),
		repairs:         counter("repairs", "Manifests that were rebuilt because an object was missing or corrupt."),
		cacheHits:       counter("cache_hits", "Reads of tiered records that the cache served."),
		cacheMisses:     counter("cache_misses", "Downloads for which a reader had to wait."),
		errors: f.NewCounterVec(prometheus.CounterOpts{
			Name: prefix + "errors_total", Help: "Failed operations of tiered storage.",
		}, []string{"operation"}),
	}
	for _, op := range []Operation{OpConnect, OpClaim, OpUpload, OpRead, OpTrim, OpDelete, OpAudit} {
		m.errors.WithLabelValues(string(op))
	}
	return m
}
