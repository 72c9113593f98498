package queue

import (
	"context"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestAcksAndAttemptsSurviveRestart(t *testing.T) {
	run(t, Options{}, 5, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(2), "0/1 1/1")
		h.wantPoll(upTo(2), "2/1 3/1")
		h.equal(h.Ack(ctx, 4), errNotDelivered)
		h.equal(h.Ack(ctx, 5), errPastEnd)
		h.ok(h.Ack(ctx, 3), h.Ack(ctx, 0), h.Ack(ctx, 0))
		h.equal(h.info(), Info{Position: 1, HighWatermark: 5, InFlight: 2, Lag: 3, OldestUnixMs: 1})
		h.restart()
		h.ok(h.Ack(ctx, 1))
		h.wantPoll(upTo(9), "2/2 4/1")
		h.name = "other"
		h.wantPoll(upTo(1), "0/1")
	})
}

func TestExtendAndDelay(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.equal(results(h.Extend(ctx, 0, 1, 0))[1], errZeroExtension)
		h.equal(results(h.Extend(ctx, 0, 1, 99*time.Hour)), results(12*time.Hour, nil))
		time.Sleep(time.Hour)
		h.equal(results(h.Extend(ctx, 0, 1, 5*time.Second))[1], nil)
		h.wantAfter(5*time.Second, "0/2")
		h.equal(results(h.Extend(ctx, 0, 1, time.Second))[1], ErrClaimLost)
		h.equal(h.Nack(ctx, 0, 1, 0), ErrClaimLost)
		h.ok(h.Nack(ctx, 0, 2, 2*time.Second))
		h.equal(h.Nack(ctx, 0, 2, 0), ErrClaimLost)
		h.equal(results(h.Extend(ctx, 0, 2, time.Second))[1], ErrClaimLost)
		h.wantAfter(2*time.Second, "0/3")
	})
}

func TestDeadLetters(t *testing.T) {
	run(t, Options{MaxAttempts: 2}, 3, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(3), "0/1 1/1 2/1")
		h.ok(h.Nack(ctx, 0, 0, 0), h.DeadLetter(ctx, 1, 0, 0), h.Ack(ctx, 2))
		h.equal(h.DeadLetter(ctx, 2, 0, 0), errFinished)
		h.equal(h.Redrive(ctx, 2, h.reader), errNotDeadLetter)
		h.wantPoll(upTo(3), "0/2")
		time.Sleep(time.Second)
		h.equal(results(h.deadOffsets(0, 100)), "[[0 1] <nil>]")
		h.ok(h.Redrive(ctx, 0, h.reader), h.Discard(ctx, 1))
		h.restart()
		h.equal(h.info(), Info{Position: 3, HighWatermark: 3, Ready: 1, Lag: 1, OldestUnixMs: time.Now().UnixMilli()})
		h.wantPoll(upTo(3), "0/1")
		h.wantAfter(time.Second, "0/2")
		h.ok(h.Nack(ctx, 0, 2, 0), h.Redrive(ctx, 0, h.reader), h.Ack(ctx, 0))
		h.restart()
		h.equal(h.info(), Info{Position: 3, HighWatermark: 3})
	})
}

func TestSeekAndDelete(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.equal(h.info().Position, ids.NoOffset)
		h.equal(results(h.Seek(ctx, 2, false))[2], "the offset must be between 0 and 1")
		h.equal(results(h.Seek(ctx, Latest, true)), results(1, true, nil))
		h.publish(2)
		h.equal(results(h.Seek(ctx, Latest, true)), results(1, false, nil))
		h.wantPoll(upTo(9), "1/1 2/1")
		h.ok(h.DeadLetter(ctx, 1, 0, 0))
		h.equal(results(h.Seek(ctx, Earliest, false)), results(0, true, nil))
		h.equal(h.Ack(ctx, 2), errNotDelivered)
		h.wantPoll(upTo(9), "0/1 1/1 2/1")
		h.equal(results(h.Seek(ctx, 2, false)), results(2, true, nil))
		h.ok(h.Ack(ctx, 0))
		h.equal(h.info(), Info{Position: 2, HighWatermark: 3, DeadLetters: 1, Lag: 1, OldestUnixMs: 1})
		h.equal(results(h.Delete(ctx)), results(true, nil))
		h.restart()
		h.equal(results(h.Delete(ctx)), results(false, nil))
		h.wantPoll(upTo(1), "0/1")
		h.equal(h.info().DeadLetters, 0)
	})
}

func TestAckOfSeveralOffsetsIsAtomic(t *testing.T) {
	run(t, Options{}, 4, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(3), "0/1 1/1 2/1")
		h.equal(h.Ack(ctx, 1, 3), errNotDelivered)
		h.equal(h.Ack(ctx, 1, 4), errPastEnd)
		before := h.state.Batches()
		h.ok(h.Ack(ctx, 2, 0, 2))
		h.equal(h.state.Batches(), before+1)
		h.restart()
		h.wantPoll(upTo(4), "1/2 3/1")
	})
}

func TestDeadLettersArePaged(t *testing.T) {
	run(t, Options{}, 3, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(3), "0/1 1/1 2/1")
		h.ok(h.DeadLetter(ctx, 0, 0, 0), h.DeadLetter(ctx, 1, 0, 0), h.DeadLetter(ctx, 2, 0, 0))
		h.equal(results(h.deadOffsets(1, 1)), "[[1] <nil>]")
	})
}

func TestStaleRejectFails(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.wantPoll(PollRequest{MaxRecords: 1, Consumer: Consumer{Connection: 1}}, "0/1")
		h.wantPoll(PollRequest{MaxRecords: 1, Consumer: Consumer{Connection: 2}, Wait: time.Minute}, "0/2")
		h.equal(h.DeadLetter(ctx, 0, 1, 3), ErrClaimLost)
		h.equal(h.DeadLetter(ctx, 0, 0, 1), ErrClaimLost)
		h.ok(h.DeadLetter(ctx, 0, 0, 2))
	})
}

func TestDeletedRecordsAreNeitherRedrivenNorInFlight(t *testing.T) {
	run(t, Options{MaxInFlight: 2}, 5, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1 1/1")
		h.ok(h.DeadLetter(ctx, 0, 1, 0), h.DeadLetter(ctx, 1, 1, 0))
		h.wantPoll(upTo(9), "2/1 3/1")
		h.reader[0] = true
		h.equal(h.Redrive(ctx, 0, h.reader), errRecordGone)
		h.ok(h.Term().AdvanceStart(4))
		h.equal(h.Redrive(ctx, 1, h.reader), errRecordGone)
		h.wantPoll(upTo(9), "4/1")
		h.equal(h.info().DeadLetters, 2)
	})
}

func TestQueueSettingsOverrideDefaults(t *testing.T) {
	run(t, Options{}, 2, func(ctx context.Context, h *harness) {
		b := metadata.NewBuilder(h.image)
		b.PutGroupConfig(&metadata.GroupConfig{Topic: h.rt.ID().Topic, Group: "g", Values: map[string]string{
			metadata.QueueMaxAttempts: "3", metadata.QueueMaxInFlight: "1",
			metadata.QueueVisibilityMs: "2000", metadata.QueueBackoffMs: "5000",
		}})
		h.image, h.Defaults = b.Build(1), metadata.QueueSettings{MaxAttempts: 1, MaxInFlight: 9, Visibility: time.Hour}
		h.wantPoll(upTo(9), "0/1")
		h.ok(h.Nack(ctx, 0, 1, 0))
		h.wantPoll(upTo(9), "1/1")
		h.ok(h.Ack(ctx, 1))
		h.wantAfter(5*time.Second, "0/2")
		h.wantAfter(12*time.Second, "0/3")
		h.publish(1)
		h.wantAfter(2*time.Second, "2/1")
	})
}

func TestAttemptLimitOfFailedDeliverySurvivesRestart(t *testing.T) {
	run(t, Options{MaxAttempts: 1}, 2, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.Defaults.MaxAttempts = 3
		h.wantPoll(asSession(1, 1), "1/1")
		h.restart()
		h.equal(results(h.deadOffsets(0, 100)), "[[0] <nil>]")
		h.equal(h.info().Ready, 1)
	})
}
