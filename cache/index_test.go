package cache

import (
	"bytes"
	"runtime"
	"strconv"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// BenchmarkIndex loads a million keys of 12 bytes with values of 16, and compares their memory with their charge.
func BenchmarkIndex(b *testing.B) {
	const keys = 1_000_000
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}
	for name, c := range map[string]struct{ stride, expires int64 }{
		"ascending": {1, 0}, "scattered": {618_033, 0}, "expiring": {1, 1},
	} {
		b.Run(name, func(b *testing.B) {
			before, prefix, value := heap(), append(make([]byte, 0, 16), valueSpace+"key-"...), make([]byte, 16)
			var m *machine
			for b.Loop() {
				m = &machine{items: newIndex(), accounts: accounts{keys: prometheus.NewGauge(prometheus.GaugeOpts{})}}
				for i := range int64(keys) {
					key := strconv.AppendInt(prefix, 10*keys+i*c.stride%keys, 10)
					m.account(m.items.apply(record{key: key, value: value, expires: c.expires}, true))
				}
			}
			b.ReportMetric((heap()-before)/keys, "B/key")
			b.ReportMetric(float64(m.used.indexBytes+m.used.valueBytes)/keys, "charged-B/key")
		})
	}
}

func TestItemKeepsEachPartOfItsRecord(t *testing.T) {
	for _, keyBytes := range []int{1, 31, 32, MaxKeyBytes - 1, MaxKeyBytes, 1 << 20} {
		for _, r := range []record{
			{value: []byte{}}, {value: []byte("value")}, {value: []byte{}, expires: 1}, {value: []byte("v"), expires: 1 << 62},
		} {
			for _, inline := range []bool{true, false} {
				r.key = bytes.Repeat([]byte{0xff}, keyBytes)
				it := newItem(r, inline)
				valueMatches := inline == (it.value() != nil) && (!inline || bytes.Equal(it.value(), r.value))
				if !bytes.Equal(it.key(), r.key) || it.size() != len(r.value) || it.expiresMs() != r.expires || !valueMatches {
					t.Errorf("key of %d bytes, value %q, expiry %d, inline %t: got %d bytes, %q of %d bytes and %d",
						keyBytes, r.value, r.expires, inline, len(it.key()), it.value(), it.size(), it.expiresMs())
				}
			}
		}
	}
}
