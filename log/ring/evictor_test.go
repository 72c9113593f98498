package ring

import (
	"testing"

	"github.com/felixlog/felix/internal/budget"
)

func TestEvictorLimitsTotalAndSparesSmallRings(t *testing.T) {
	opts := Options{Budget: budget.New(1 << 20), Evictor: new(Evictor)}
	ringWithBatch := func(size int) *Ring {
		r, pool := newTestRing(opts)
		in, ref := newBatch(t, pool, 1, size, 0, nil)
		mustAppend(t, r, in, ref)
		return r
	}
	small := ringWithBatch(10)
	for i := range 100 {
		if r := ringWithBatch(100_000); r.Bounds().Start != 0 || opts.Budget.Available() < 0 {
			t.Fatalf("ring %d: bounds %+v, %d bytes used in total", i, r.Bounds(), opts.Budget.Used())
		}
	}
	if small.Bounds().Start != 0 {
		t.Error("a ring within its share lost a batch")
	}
}
