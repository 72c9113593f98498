package server

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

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

// initMemory creates the node's memory budget and buffer pool and registers their metrics.
func (n *Node) initMemory() {
	n.memory = budget.NewNode(n.config.MemoryBudgetBytes)
	n.pool = buf.NewPool(min(n.memory.Share(budget.IdleBuffers).Limit(), maxIdleBufferBytes))
	f := promauto.With(n.registry)
	for c := range budget.NumComponents {
		share, labels := n.memory.Share(c), prometheus.Labels{"component": c.String()}
		used := share.Used
		if c == budget.IdleBuffers {
			used = n.pool.IdleBytes
		}
		f.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "felix_memory_used_bytes", Help: "Memory charged to a component.", ConstLabels: labels,
		}, func() float64 { return float64(used()) })
		f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_memory_limit_bytes", Help: "A component's share of the memory budget.", ConstLabels: labels,
		}).Set(float64(share.Limit()))
		f.NewCounterFunc(prometheus.CounterOpts{
			Name: "felix_memory_denied_total", ConstLabels: labels,
			Help: "Times that a component could not grow because its share was full. Excludes waits and evictions.",
		}, func() float64 { return float64(share.Denied()) })
	}
}
