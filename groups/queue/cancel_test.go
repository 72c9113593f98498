package queue

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func (h *harness) wantCancel(want Outcome, offsets ...ids.Offset) {
	h.t.Helper()
	for _, offset := range offsets {
		h.equal(results(h.Cancel(h.t.Context(), offset)), results(want, nil))
	}
}

func TestCancelFinishesEveryJobThatIsNotRunning(t *testing.T) {
	runV2(t, Options{}, 0, func(ctx context.Context, h *harness) {
		h.publishKeys("delayed@1h running acked ready retried dead")
		h.wantPoll(upTo(10), "1/1 2/1 3/1 4/1 5/1")
		h.ok(h.Ack(ctx, 2), h.Nack(ctx, 3, 0, 0), h.Nack(ctx, 4, 0, time.Minute), h.DeadLetter(ctx, 5, 1, 0))
		h.publishKeys("next other unread unread@1h last@1h")
		h.wantCancel(Cancelled, 0, 3, 4, 6, 8, 8, 9)
		h.wantCancel(Running, 1)
		h.wantCancel(Finished, 0, 2, 5)
		h.equal(h.info().Lag, 3)

		h.restart()
		h.wantPoll(upTo(10), "1/2 7/1")
		h.ok(h.Ack(ctx, 1, 7))
		time.Sleep(time.Hour)
		h.wantPoll(upTo(10), "10/1")
		h.equal(h.info().DeadLetters, 1)
	})
}

func TestNextJobOfAKeyFollowsACancelledOne(t *testing.T) {
	runV2(t, Options{}, 0, func(ctx context.Context, h *harness) {
		h.configure(metadata.QueueOrder, metadata.OrderKey)
		h.publishKeys("a a a a a a")
		h.wantCancel(Cancelled, 0) // the queue has only settings
		h.wantPoll(upTo(10), "1/1")
		h.wantCancel(Cancelled, 4, 2)
		h.wantPoll(upTo(10), "")
		h.ok(h.Nack(ctx, 1, 0, time.Hour))
		h.wantCancel(Cancelled, 1)
		h.wantPoll(upTo(10), "3/1")
		h.ok(h.Ack(ctx, 3))
		h.wantPoll(upTo(10), "5/1")
	})
}

func TestCancellationLastsUntilASeekMovesBackOverIt(t *testing.T) {
	runV2(t, Options{}, 4, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.wantCancel(Cancelled, 2)
		for _, want := range []string{"0/1 1/1 3/1", "0/1 1/1 2/1 3/1"} {
			_, _, err := h.Seek(ctx, 0, false)
			h.ok(err)
			h.wantPoll(upTo(10), want)
		}
	})
}

func TestCancellationDoesNotHitTheJobThatReplacesALostRecord(t *testing.T) {
	runV2(t, Options{}, 5, func(_ context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.wantCancel(Cancelled, 2, 3)
		h.epochEnds = map[ids.LeaderEpoch]ids.Offset{h.Term().Bounds().Epoch: 3}
		h.restart()
		h.wantPoll(upTo(10), "0/2 1/1 3/1 4/1")
		h.epochEnds = nil
	})
}

func TestCancelRejectsBadRequests(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		_, err := h.Cancel(ctx, 0)
		h.equal(metadata.IsNotFinalized(err), true)
	})
	runV2(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.equal(results(h.Cancel(ctx, 0)), results("", ErrUnknownQueue))
		h.equal(h.info().Position, ids.NoOffset)
		h.s.opts.Origin = func(context.Context, *metadata.Topic, string) Origin { return Origin{counts: []int{0, 2}} }
		h.equal(results(h.Cancel(ctx, 1)), results("", errPastEnd))
		h.wantCancel(Cancelled, 0)

		b, topic := metadata.NewBuilder(h.image), h.image.TopicByID(ids.TopicID{1})
		mirrored := *topic
		mirrored.Mirror = &metadata.MirroredTopic{Name: "m"}
		b.ReplaceTopic(topic, &mirrored)
		h.image = b.Build(h.image.Version() + 1)
		_, err := h.Cancel(ctx, 0)
		h.equal(errcode.Of(err), errcode.PolicyViolation)
	})
}

func TestCancellationsLeaveMemoryForThePollsThatFreeThem(t *testing.T) {
	runV2(t, Options{Memory: budget.New(256 << 10)}, 6000, func(ctx context.Context, h *harness) {
		h.configure(metadata.QueueOrder, metadata.OrderNone)
		next := ids.Offset(1)
		_, err := h.Cancel(ctx, next)
		for ; err == nil; _, err = h.Cancel(ctx, next) {
			next++
		}
		h.equal(errors.Is(err, errCancellationsFull), true)
		h.wantPoll(upTo(1), "0/1")
		h.wantPoll(upTo(1), fmt.Sprint(next, "/1"))
		h.wantCancel(Cancelled, 5999)
		_, err = h.Delete(ctx)
		h.ok(err)
	})
}
