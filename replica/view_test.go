package replica

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/felixlog/felix/internal/ids"
)

func TestReadersSeeConsistentStateAcrossTermChanges(t *testing.T) {
	s, m := newManualScenario(t)
	r := s.node(1).process.replica(m.id)
	var done atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer done.Store(true)
	for range 2 {
		wg.Go(func() {
			for limit := ids.Offset(0); !done.Load() && !t.Failed(); {
				term := r.Term()
				v := term.view.load()
				switch {
				case v.lastStable > v.readLimit:
					t.Errorf("the last stable offset %d exceeds the read limit %d", v.lastStable, v.readLimit)
				case v.ended != nil && v.notServing == nil:
					t.Error("a term that has ended accepts appends")
				case v.ended != nil:
				case v.epoch != term.FirstEpoch():
					t.Errorf("the term of epoch %d shows another leader's epoch %d", term.FirstEpoch(), v.epoch)
				case v.lastStable != v.readLimit:
					t.Errorf("without transactions, the offsets %d and %d differ", v.lastStable, v.readLimit)
				case v.readLimit < limit:
					t.Errorf("the read limit fell from %d to %d", limit, v.readLimit)
				default:
					limit = v.readLimit
				}
			}
		})
	}
	for i := range 100 {
		m.writeCommitted()
		m.failOver(ids.BrokerID(2 - i%2))
	}
}
