package deadline

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

type item struct{ entry Entry[item] }

// TestQueueMatchesModel applies random operations to a Queue and to a map of deadlines, and compares the two.
func TestQueueMatchesModel(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	var q Queue[item]
	items, model, now := make([]item, 64), map[*item]time.Time{}, time.Unix(1, 0)
	for step := range 20_000 {
		var earliest time.Time
		for _, at := range model {
			if earliest.IsZero() || at.Before(earliest) {
				earliest = at
			}
		}
		if next := q.Next(); next.After(earliest) || next.IsZero() != earliest.IsZero() {
			t.Fatalf("step %d: Next() = %v, earliest deadline is %v", step, next, earliest)
		}
		it := &items[rnd.IntN(len(items))]
		switch rnd.IntN(5) {
		case 0, 1:
			model[it] = now.Add(time.Duration(rnd.IntN(100)))
			q.Set(it, &it.entry, model[it])
		case 2:
			delete(model, it)
			q.Remove(&it.entry)
		default:
			now = now.Add(time.Duration(rnd.IntN(3)))
			got, expired := q.PopExpired(now), len(model) > 0 && !earliest.After(now)
			if (got != nil) != expired || expired && !model[got].Equal(earliest) {
				t.Fatalf("step %d: PopExpired(%v) = %v, earliest deadline is %v", step, now, got, earliest)
			}
			if got == nil && q.Len() > 0 && !q.Next().After(now) {
				t.Fatalf("step %d: Next() is in the past although nothing has expired", step)
			}
			delete(model, got)
		}
		_, queued := model[it]
		if q.Len() != len(model) || it.entry.Queued() != queued || slices.Contains(slices.Collect(q.All()), it) != queued {
			t.Fatalf("step %d: queue contents differ from the model", step)
		}
	}
}
