package client

import (
	"testing"
	"time"
)

const windowTestBatch = 256 << 10

// fill admits batches of sw until the window is full, and returns their number.
func (w *sendWindow) fill(sw *shardWriter, now time.Time) (n int) {
	for w.acquire(sw, windowTestBatch, now, true) == 0 {
		n++
	}
	return n
}

func TestSendWindowFollowsTheSpeedOfAcknowledgements(t *testing.T) {
	var w sendWindow
	sw, now := new(shardWriter), time.Now()
	for round, c := range []struct {
		batches int
		elapsed time.Duration
	}{{2, 3 * time.Second}, {2, time.Millisecond}, {4, time.Millisecond}, {8, slowAck}, {2, 0}} {
		if got := w.fill(sw, now); got != c.batches {
			t.Fatalf("round %d admitted %d batches, want %d", round, got, c.batches)
		}
		for range c.batches {
			w.release(windowTestBatch, c.elapsed, true)
		}
	}
}

func TestFullSendWindowAdmitsWritersInOrder(t *testing.T) {
	var w sendWindow
	stalled, other, now := new(shardWriter), new(shardWriter), time.Now()
	w.fill(stalled, now)
	w.leave(stalled)
	now = now.Add(w.acquire(other, windowTestBatch, now, true))
	if w.fill(stalled, now) != 0 || w.fill(other, now) != 1 {
		t.Error("a shard without acknowledgements has blocked another")
	}
}
