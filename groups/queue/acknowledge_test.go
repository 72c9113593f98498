package queue

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
)

func asSession(id uint64, n int) PollRequest {
	return PollRequest{MaxRecords: n, Consumer: Consumer{ShareSession: id}}
}

func (h *harness) acknowledge(session uint64, first, last ids.Offset, types ...int8) error {
	return h.Acknowledge(h.t.Context(), Consumer{ShareSession: session}, []AckRange{{first, last, types}})()
}

func TestAcknowledgeRequiresEveryJobToBeHeld(t *testing.T) {
	run(t, Options{}, 7, func(ctx context.Context, h *harness) {
		h.wantPoll(asSession(1, 5), "0/1 1/1 2/1 3/1 4/1")
		h.wantPoll(asSession(2, 1), "5/1")
		h.equal(h.acknowledge(1, 0, 5, AckAccept), errNotHolder)
		h.equal(h.acknowledge(2, 5, 6, AckAccept), errNotDelivered)
		h.equal(h.acknowledge(1, 0, math.MaxInt64, AckAccept), errPastEnd)
		for _, types := range [][]int8{nil, {5}, {-1}, {AckAccept, AckAccept}} {
			h.equal(h.acknowledge(1, 0, 2, types...), errMalformedAcks)
		}
		time.Sleep(time.Second / 2)
		h.ok(h.acknowledge(1, 0, 4, AckReject, AckAccept, AckRelease, AckGap, AckRenew))
		h.ok(h.acknowledge(2, 0, 1, AckReject)) // below the position
		h.equal(h.acknowledge(1, 1, 1, AckRenew), errNotHolder)
		h.equal(h.acknowledge(1, 0, 1, AckAccept, AckRenew), errNotHolder)
		h.equal(h.acknowledge(1, 3, 3, AckAccept), errNotHolder)
		time.Sleep(time.Second / 2)
		h.equal(h.acknowledge(2, 5, 5, AckAccept), errNotHolder)
		h.ok(h.acknowledge(1, 4, 4, AckAccept), h.Redrive(ctx, 0, h.reader))
		h.wantPoll(asSession(2, 9), "0/1 2/2 5/2 6/1")
		h.ok(h.acknowledge(2, 2, 2, AckAccept), h.acknowledge(2, 0, 6, AckAccept))
		h.equal(h.info(), Info{Position: 7, HighWatermark: 7})
	})
}

func TestAbandonReleasesOnlyThatConsumersJobs(t *testing.T) {
	run(t, Options{}, 3, func(_ context.Context, h *harness) {
		h.wantPoll(asSession(1, 1), "0/1")
		h.wantPoll(asSession(2, 1), "1/1")
		h.wantPoll(asSession(1, 1), "2/1")
		h.s.Abandon(h.rt.ID(), "g", Consumer{ShareSession: 1})
		h.wantPoll(upTo(9), "0/2 2/2")
	})
}

func TestAckOfAnEarlierDeliveryIsRejected(t *testing.T) {
	run(t, Options{}, 4, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1 1/1 2/1 3/1")
		time.Sleep(time.Second)
		h.wantPoll(upTo(3), "0/2 1/2 2/2")
		h.ok(h.Nack(ctx, 2, 2, time.Hour))
		h.equal(h.Queue.Ack(ctx, Delivery{Offset: 0, Attempt: 2}, Delivery{Offset: 1, Attempt: 1}), ErrClaimLost)
		h.equal(h.Queue.Ack(ctx, Delivery{Offset: 2, Attempt: 1}), ErrClaimLost)
		h.equal(h.info().Lag, 4)
		// The claim on 3 has expired, but nobody else has had the job.
		h.ok(h.Queue.Ack(ctx, Delivery{Offset: 0, Attempt: 2}, Delivery{Offset: 1, Attempt: 0}, Delivery{Offset: 2, Attempt: 2}, Delivery{Offset: 3, Attempt: 1}))
		h.ok(h.Queue.Ack(ctx, Delivery{Offset: 0, Attempt: 2})) // repeated after a lost response
		h.equal(h.info(), Info{Position: 4, HighWatermark: 4})
	})
}

func TestEachUpdateOfABatchHasItsOwnResult(t *testing.T) {
	run(t, Options{}, 6, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(5), "0/1 1/1 2/1 3/1 4/1")
		h.equal(results(h.UpdateEach(ctx, AckRenew, 0, Update{4, 1, time.Hour}, Update{0, 2, time.Hour}, Update{1, 1, 0})),
			results([]error{nil, ErrClaimLost, errZeroExtension}, nil))
		h.equal(results(h.UpdateEach(ctx, AckRelease, 0, Update{9, 1, 0}, Update{0, 1, 0}, Update{5, 1, 0}, Update{0, 1, 0})),
			results([]error{errPastEnd, nil, errNotDelivered, ErrClaimLost}, nil))
		h.equal(results(h.UpdateEach(ctx, AckAccept, 0, Update{2, 2, 0}, Update{1, 1, 0})),
			results([]error{ErrClaimLost, nil}, nil))
		h.equal(results(h.UpdateEach(ctx, AckReject, 0, Update{2, 1, 0}, Update{1, 1, 0})),
			results([]error{nil, errFinished}, nil))
		h.equal(results(h.deadOffsets(0, 9)), results([]ids.Offset{2}, nil))
		time.Sleep(time.Second)
		h.wantPoll(upTo(9), "0/2 3/2 5/1")
	})
}
