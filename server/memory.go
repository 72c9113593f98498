package server

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
)

const (
	// maxIdleBufferBytes limits idle pooled buffers under a large budget, because the pool never frees them.
	maxIdleBufferBytes = 64 << 20

	// Compaction and decompression use temporary memory outside the shares. These ratios scale it with the budget.
	budgetBytesPerCompactionKey = 512
	budgetBytesPerDecompression = 32 << 20
)

// maxStoredDecodedBytes returns how far a batch of any topic may expand. Tenants choose max.message.bytes, so the
// maximum request size caps it. Readers apply only this limit, because a topic's may have been lowered.
func (n *Node) maxStoredDecodedBytes() int {
	return int(max(n.config.Kafka.MaxRequestBytes, n.config.MaxBatchDecodedBytes))
}

// initMemory creates the node's memory budget and buffer pool, registers their metrics and starts reclaiming memory.
func (n *Node) initMemory(ctx context.Context) {
	n.memory = budget.NewNode(n.config.MemoryBudgetBytes)
	n.memory.OnRejection(func(u budget.Usage) {
		n.logger.Warn("rejected a request that exceeds a share of the node's resources; see felixctl usage ls",
			zap.Stringer("resource", u.Component), zap.String("tenant", u.Tenant), zap.String("user", u.User),
			zap.Int64("used_bytes", u.UsedBytes), zap.Int64("limit_bytes", u.LimitBytes))
	})
	n.pool = buf.NewPool(min(n.memory.IdleBufferBytes(), maxIdleBufferBytes))
	n.registry.MustRegister(memoryCollector{n.memory, n.pool})
	n.stopReclaim = n.tasks.start(ctx, n.memory.Reclaim)
}

var (
	memoryLabels = []string{"share", "component"}
	memoryUsed   = prometheus.NewDesc("felix_memory_used_bytes", "Memory charged to a component.", memoryLabels, nil)
	memoryLimit  = prometheus.NewDesc("felix_memory_limit_bytes",
		"Memory that a component can use at present. It falls as other components use more.", memoryLabels, nil)
	memoryDenied = prometheus.NewDesc("felix_memory_denied_total",
		"Times that a component could not grow because it was at its limit. Excludes waits and evictions.",
		memoryLabels, nil)
)

// memoryCollector exports the memory of each component.
type memoryCollector struct {
	memory *budget.Node
	pool   *buf.Pool
}

func (m memoryCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- memoryUsed
	ch <- memoryLimit
	ch <- memoryDenied
}

func (m memoryCollector) Collect(ch chan<- prometheus.Metric) {
	export := func(used, limit, denied int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(memoryUsed, prometheus.GaugeValue, float64(used), labels...)
		ch <- prometheus.MustNewConstMetric(memoryLimit, prometheus.GaugeValue, float64(limit), labels...)
		ch <- prometheus.MustNewConstMetric(memoryDenied, prometheus.CounterValue, float64(denied), labels...)
	}
	for c := range budget.NumComponents {
		b := m.memory.Share(c)
		export(b.Used(), b.Limit(), b.Denied(), c.ShareName(), c.String())
	}
	export(m.pool.IdleBytes(), min(m.memory.IdleBufferBytes(), maxIdleBufferBytes), 0, "none", "idle_buffers")
}
