package queue

import (
	"context"
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
)

func (h *harness) setVersion(v metadata.MetadataVersion) {
	b := metadata.NewBuilder(h.image)
	b.SetMetadataVersion(v)
	h.image = b.Build(h.image.Version() + 1)
}

// announceHandover does what the replica does before a planned change of leader.
func (h *harness) announceHandover() {
	done := make(chan struct{})
	prepareHandover(h.t.Context(), h.rt, func() { close(done) })
	<-done
}

// handOver moves the shard to a new leader, which loads it at once.
func (h *harness) handOver() {
	h.announceHandover()
	h.restart()
	h.info()
}

func runV2(t *testing.T, opts Options, records int, test func(context.Context, *harness)) {
	t.Helper()
	run(t, opts, records, func(ctx context.Context, h *harness) {
		h.setVersion(metadata.MetadataV2)
		test(ctx, h)
	})
}

func TestWorkerKeepsItsJobThroughPlannedMoves(t *testing.T) {
	runV2(t, Options{MaxAttempts: 1}, 1, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		for range 5 {
			time.Sleep(time.Second - time.Millisecond)
			h.handOver()
			h.wantPoll(upTo(9), "")
			time.Sleep(time.Second - time.Millisecond)
			h.equal(results(h.Extend(ctx, 0, 1, time.Second)), "[1s <nil>]")
		}
		h.ok(h.Queue.Ack(ctx, Delivery{Offset: 0, Attempt: 1}))
		h.equal(h.info(), Info{Position: 1, HighWatermark: 1})
	})
}

func TestCarriedClaimCostsAnAttemptOnlyIfItsWorkerIsHeardFrom(t *testing.T) {
	runV2(t, Options{}, 4, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1 1/1 2/1 3/1")
		h.equal(results(h.Extend(ctx, 3, 1, time.Minute)), "[1m0s <nil>]")
		h.handOver()
		h.handOver()
		h.equal(results(h.Extend(ctx, 1, 1, time.Second)), "[1s <nil>]")
		h.ok(h.Nack(ctx, 2, 1, time.Second))
		time.Sleep(time.Second)
		h.wantPoll(upTo(9), "0/1 1/2 2/2")
		h.ok(h.Ack(ctx, 0, 1, 2))
		time.Sleep(time.Minute - 2*time.Second)
		h.wantAfter(time.Second, "3/1")
	})
}

func TestPlannedMoveCostsAShareConsumerNoAttempt(t *testing.T) {
	runV2(t, Options{MaxAttempts: 1}, 1, func(_ context.Context, h *harness) {
		for session := range uint64(3) {
			h.wantPoll(asSession(session+1, 9), "0/1")
			h.handOver()
		}
	})
}

func TestClaimsThatChangeAfterTheAnnouncementAreCarriedAsTheyAre(t *testing.T) {
	runV2(t, Options{}, 4, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(2), "0/1 1/1")
		h.announceHandover()
		h.wantPoll(upTo(1), "2/1")
		h.ok(h.Nack(ctx, 0, 1, 0), h.Ack(ctx, 1))
		h.restart()
		h.wantPoll(upTo(2), "0/2 3/1")
		h.equal(results(h.Extend(ctx, 2, 1, time.Second)), "[1s <nil>]")
	})
}

func TestCrashStillCostsAnAttempt(t *testing.T) {
	for name, before := range map[string]func(*harness){
		"without a handover": func(*harness) {},
		"after a handover":   (*harness).handOver,
		"after a cancelled handover": func(h *harness) {
			h.announceHandover()
			time.Sleep(storeClaimsFor)
			h.info()
		},
		"before the upgrade is finalized": func(h *harness) {
			h.setVersion(metadata.MetadataV1)
			h.announceHandover()
		},
	} {
		t.Run(name, func(t *testing.T) {
			runV2(t, Options{}, 1, func(_ context.Context, h *harness) {
				h.wantPoll(PollRequest{MaxRecords: 1, Visibility: time.Hour}, "0/1")
				before(h)
				h.restart()
				h.wantPoll(upTo(9), "0/2")
			})
		})
	}
}

func TestCleanStopCostsNoAttempt(t *testing.T) {
	runV2(t, Options{MaxAttempts: 1}, 2, func(ctx context.Context, h *harness) {
		h.wantPoll(PollRequest{MaxRecords: 1, Visibility: time.Hour}, "0/1")
		h.s.PrepareStop()
		time.Sleep(2 * storeClaimsFor) // a slow drain
		h.wantPoll(asSession(1, 1), "1/1")
		h.s.Abandon(h.rt.ID(), "g", Consumer{ShareSession: 1})
		h.restart()
		h.wantPoll(upTo(9), "1/1")
		h.equal(results(h.Extend(ctx, 0, 1, time.Second)), "[1s <nil>]")
		h.ok(h.Ack(ctx, 0, 1))
	})
}

func TestDeletedGroupLeavesNoStoredClaims(t *testing.T) {
	runV2(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		h.announceHandover()
		h.equal(results(h.Delete(ctx)), "[true <nil>]")
	})
}
