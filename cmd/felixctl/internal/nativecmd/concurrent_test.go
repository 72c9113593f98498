package nativecmd

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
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
