package stall

import (
	"testing"
	"time"
)

func TestStalledOnlyAfterWindowWithTooFewBytes(t *testing.T) {
	policy := Policy{Window: 4 * time.Second, MinBytes: 100}
	var d Detector
	for _, poll := range []struct {
		second, totalBytes int64
		want               bool
	}{{0, 0, false}, {3, 0, false}, {4, 100, false}, {7, 150, false}, {8, 199, true}, {9, 200, false}} {
		if got := d.Stalled(policy, time.Unix(poll.second, 0), poll.totalBytes); got != poll.want {
			t.Errorf("poll %+v: Stalled = %v", poll, got)
		}
	}
	d.Reset()
	if d.Stalled(policy, time.Unix(100, 0), 200) {
		t.Error("stalled immediately after Reset")
	}
}
