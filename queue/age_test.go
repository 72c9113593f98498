package queue

import (
	"context"
	"testing"
	"time"
)

func TestAgeOfARetriedJobCountsFromItsRetry(t *testing.T) {
	run(t, Options{}, 1, func(_ context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.equal(h.info().OldestUnixMs, int64(1))
		due := time.Now().Add(time.Hour)
		h.ok(h.report(AckRelease, 0, 1, ""))
		h.equal(h.info().OldestUnixMs, int64(0))
		time.Sleep(2 * time.Hour)
		h.equal(h.info().OldestUnixMs, due.UnixMilli())
	})
}

func TestAgeOfADelayedJobCountsFromItsDeliveryTime(t *testing.T) {
	run(t, Options{}, 0, func(_ context.Context, h *harness) {
		start := time.Now()
		h.wantPoll(upTo(1), "") // creates the queue
		h.schedule(in(2*time.Hour), in(time.Hour))
		h.equal(h.info().OldestUnixMs, int64(0))
		time.Sleep(90 * time.Minute)
		h.equal(h.info().OldestUnixMs, start.Add(time.Hour).UnixMilli())
		h.wantPoll(upTo(9), "1/1")
		h.equal(h.info().OldestUnixMs, start.Add(time.Hour).UnixMilli())
	})
}

func TestDueJobAfterDelayedOnesHasAnAgeWithoutAPoll(t *testing.T) {
	run(t, Options{}, 0, func(_ context.Context, h *harness) {
		h.wantPoll(upTo(1), "") // creates the queue
		h.schedule(in(time.Hour))
		h.equal(h.info().OldestUnixMs, int64(0))
		h.publish(1)
		h.equal(h.info().OldestUnixMs, int64(1))
	})
}
