package delivery

import (
	"testing"

	"github.com/felixlog/felix/internal/budget"
)

func TestLongestQueueOverflowsFirst(t *testing.T) {
	total := budget.New(1000)
	stalled, healthy := total.Child(1000), total.Child(1000)
	for stalled.Used()+10 <= dynamicQueueLimit(stalled) {
		stalled.Charge(10)
	}
	if got := stalled.Used(); got < 600 || got > 700 {
		t.Errorf("a single queue grew to %d bytes, want about two thirds of 1000", got)
	}
	for size := int64(10); size <= 50; size += 10 {
		if size > dynamicQueueLimit(stalled) || size > dynamicQueueLimit(healthy) {
			t.Errorf("a second queue cannot grow to %d bytes", size)
		}
		stalled.Charge(10)
	}
	stalled.Charge(100)
	if over, other := dynamicQueueLimit(stalled), dynamicQueueLimit(healthy); over > 0 || other < 100 {
		t.Errorf("limit is %d for a tenant over its share and %d for another, want <= 0 and >= 100", over, other)
	}
	healthy.Charge(total.Available())
	if got := dynamicQueueLimit(healthy); got > 0 {
		t.Errorf("limit is %d although the budget is exhausted", got)
	}
}
