//go:build !race

package broker

import (
	"strings"
	"testing"
)

func TestInlinePublishDoesNotAllocate(t *testing.T) {
	tb := newDiskBroker(t)
	for _, durable := range []bool{false, true} {
		name := map[bool]string{false: "memory", true: "disk"}[durable]
		s := tb.shard(t, tb.meta.addStream(t, "t", name, durable, 1), 0)
		raw := nativeBatch(t, tb.pool, strings.Repeat("x", 100))
		p := inlinePublication(t, s, OnCommit)
		publish := func() {
			p.Batch = tb.pool.Get(len(raw.Bytes()))
			copy(p.Batch.Bytes(), raw.Bytes())
			tb.b.Publish(p)
		}
		for range 5000 {
			publish() // warm up pools and buffers
		}
		if n := testing.AllocsPerRun(2000, publish); n >= 1 {
			t.Errorf("%s: %v allocations per publish, want 0", name, n)
		}
	}
}
