//go:build !race

package metadata

import (
	"testing"
)

func TestLookupsDoNotAllocate(t *testing.T) {
	b := NewBuilder(NewImage(nil))
	for n := range 1000 {
		putTestTopic(t, b, n)
	}
	m := b.Build(1)
	target := testTopicID(500)
	if n := testing.AllocsPerRun(100, func() {
		if m.Topic("default", "default", "t000500") == nil || m.TopicByID(target) == nil {
			t.Fatal("not found")
		}
	}); n != 0 {
		t.Errorf("lookups allocated %v times, want 0", n)
	}
}

func TestQuotaFindDoesNotAllocate(t *testing.T) {
	b := NewBuilder(NewImage(nil))
	b.PutQuota(ClientQuota{Entity: QuotaEntity{"t", anyName, defaultName}, Producer: 1})
	q := b.Build(1).Quotas("t")
	if n := testing.AllocsPerRun(100, func() { q.Find(ProducerByteRate, "user", "client") }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
