package queue

import (
	"context"
	"testing"
	"time"
)

func TestGroupHasWorkersUntilTheyPause(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		want := func(want bool) {
			got, err := h.HasWorkers(ctx)
			h.ok(err)
			h.equal(got, want)
		}
		want(false)

		// A worker that runs a job makes no requests.
		h.wantPoll(PollRequest{MaxRecords: 1, Visibility: time.Minute}, "0/1")
		time.Sleep(2 * workerPause)
		want(true)
		h.ok(h.Ack(ctx, 0))
		time.Sleep(workerPause - time.Millisecond)
		want(true)
		time.Sleep(time.Millisecond)
		want(false)

		// A long poll counts for as long as it waits.
		time.AfterFunc(2*workerPause, func() { want(true) })
		h.wantPoll(PollRequest{MaxRecords: 1, Wait: 3 * workerPause}, "")
		time.Sleep(workerPause)
		want(false)
	})
}
