package groups

import (
	"testing"

	"github.com/felixlog/felix/internal/budget"
)

func TestFullOffsetMemoryRejectsOnlyGrowth(t *testing.T) {
	memory := budget.New(groupCost(testKey) + 2*offsetOverhead)
	h := newHarness(t, func(o *Options) { o.OffsetMemory = memory })
	h.mustCommit(testKey, 1, 1)
	wantErr(t, receive(t, h.commit(testKey, "", -1, 2, 2, 2)).err, ErrOffsetMemoryFull)
	h.mustCommit(testKey, 3, 3)
	h.restart()
	if got := h.offsetOf(testKey, 1); got != 3 || memory.Available() != 0 {
		t.Errorf("after a restart: offset %d, %d bytes available", got, memory.Available())
	}
	deleted := make(chan error, 1)
	h.c.Delete(testKey, func(err error) { deleted <- err })
	wantErr(t, receive(t, deleted), nil)
	if memory.Used() != 0 {
		t.Errorf("%d bytes charged after deleting the group", memory.Used())
	}
}
