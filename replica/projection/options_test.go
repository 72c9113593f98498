package projection_test

import (
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/replica/projection"
)

func TestPendingWritesMayUseHalfOfASmallBudget(t *testing.T) {
	for memory, want := range map[*budget.Budget]int64{
		budget.New(8 << 20): 4 << 20, budget.New(8 << 30): 64 << 20, nil: 64 << 20,
	} {
		if got := projection.PendingLimit(memory); got != want {
			t.Errorf("the limit is %d bytes, want %d", got, want)
		}
	}
}
