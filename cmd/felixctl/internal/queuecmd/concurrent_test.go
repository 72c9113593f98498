package queuecmd

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/client"
)

func TestCallEachLimitsItsCallsAndStopsAfterAFailure(t *testing.T) {
	for _, c := range []struct {
		failing, wantCalls int
		wantTime           time.Duration
	}{
		{failing: -1, wantCalls: 9, wantTime: 3 * time.Second},
		{failing: 0, wantCalls: 1, wantTime: time.Second / 2},
		{failing: 2, wantCalls: 5, wantTime: 2 * time.Second}, // the calls in flight finish
	} {
		synctest.Test(t, func(t *testing.T) {
			var finished atomic.Int64
			began := time.Now()
			called := callEach(9, 4, func(i int) bool {
				defer finished.Add(1)
				if i == c.failing {
					time.Sleep(time.Second / 2)
					return false
				}
				time.Sleep(time.Second)
				return true
			})
			if elapsed := time.Since(began); called != c.wantCalls || int(finished.Load()) != called || elapsed != c.wantTime {
				t.Errorf("%+v: got %d calls, of which %d have finished, after %v", c, called, finished.Load(), elapsed)
			}
		})
	}
}

func TestOnlyTheJobsOfDifferentShardsOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs := []client.Job{{Shard: 7}, {Shard: 1}, {Shard: 2}, {Shard: 1}, {Shard: 2}, {Shard: 1}}
		began, starts := time.Now(), make([]time.Duration, len(jobs))
		callInShardOrder(jobs, func(i int) {
			starts[i] = time.Since(began) / time.Second
			time.Sleep(time.Second)
		})
		if want := []time.Duration{0, 0, 0, 1, 1, 2}; !slices.Equal(starts, want) {
			t.Errorf("the calls began after %d seconds, want %d", starts, want)
		}
	})
}
