package cache

import (
	"runtime"
	"strconv"
	"testing"
)

// BenchmarkIndex loads a million keys of 12 bytes, and reports their memory.
func BenchmarkIndex(b *testing.B) {
	const keys = 1_000_000
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}
	for name, stride := range map[string]int64{"ascending": 1, "scattered": 618_033} {
		b.Run(name, func(b *testing.B) {
			before, x, prefix := heap(), newIndex(), append(make([]byte, 0, 16), valueSpace+"key-"...)
			for b.Loop() {
				x = newIndex()
				for i := range int64(keys) {
					x.apply(record{key: strconv.AppendInt(prefix, 10*keys+i*stride%keys, 10), value: prefix}, false)
				}
			}
			b.ReportMetric((heap()-before)/float64(x.Len()), "B/key")
		})
	}
}
