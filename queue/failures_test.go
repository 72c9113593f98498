package queue

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// report ends an attempt with an error text. A release delays the job for an hour.
func (h *harness) report(ackType int8, offset ids.Offset, attempt uint32, text string) error {
	u := Update{Delivery: Delivery{Offset: offset, Attempt: attempt}, Duration: time.Hour, Error: text}
	_, err := h.UpdateOne(h.t.Context(), ackType, 0, u)
	return err
}

// failedOffsets returns the offsets that have a stored failure.
func (h *harness) failedOffsets() (offsets []ids.Offset) {
	h.ok(h.commit(h.t.Context(), func(m *machine) error {
		if g := m.groups[h.name]; g != nil {
			offsets = g.failures.offsets()
		}
		return nil
	}))
	return offsets
}

func named(name string, n int) PollRequest { return PollRequest{MaxRecords: n, WorkerName: name} }

func TestJobKeepsItsLatestErrorThroughRetriesRestartsAndARedrive(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.wantPoll(named("w1", 1), "0/1")
		h.ok(h.report(AckRelease, 0, 1, "timeout"))
		first := Failure{"timeout", "w1", 1, time.Now().UnixMilli()}
		h.restart()
		h.equal(h.job(0).Failure, first)

		time.Sleep(time.Hour)
		h.wantPoll(named("w2", 1), "0/2")
		h.equal(h.report(AckRelease, 0, 1, "late"), ErrClaimLost)
		h.ok(h.report(AckRelease, 0, 2, ""))
		h.expect("neither a stale nack nor one without a text changes it", h.job(0).Failure, first)

		time.Sleep(time.Hour)
		h.wantPoll(named("w3", 1), "0/3")
		h.ok(h.report(AckReject, 0, 3, "declined"))
		last := Failure{"declined", "w3", 3, time.Now().UnixMilli()}
		h.restart()
		letters, _, err := h.FailedJobs(ctx, 0, 1)
		h.ok(err)
		h.equal(letters[0].Failure, last)
		h.ok(h.Redrive(ctx, 0, h.reader))
		h.wantPoll(upTo(1), "0/1")
		h.equal(h.job(0).Failure, last)
	})
}

func TestOperatorsErrorIsNotAttributedToTheWorker(t *testing.T) {
	run(t, Options{}, 2, func(_ context.Context, h *harness) {
		h.wantPoll(named("w", 2), "0/1 1/1")
		h.ok(h.report(AckReject, 0, 0, "stuck"), h.report(AckRelease, 1, 1, "busy"))
		h.equal(h.job(0).Failure, Failure{"stuck", "", 1, time.Now().UnixMilli()})
		for _, ackType := range []int8{AckRelease, AckReject} { // the job is waiting
			h.ok(h.report(ackType, 1, 0, fmt.Sprint(ackType)))
			h.equal(h.job(1).Failure, Failure{fmt.Sprint(ackType), "", 1, time.Now().UnixMilli()})
		}
	})
}

func TestErrorIsDeletedWithItsJob(t *testing.T) {
	// Job 0 was redriven and is blocked by job 1, which waits for a retry. 2 is a dead letter, and 3 is claimed again.
	for name, c := range map[string]struct {
		change func(context.Context, *harness) error
		left   string
	}{
		"ack of a waiting job":    {func(ctx context.Context, h *harness) error { return h.Ack(ctx, 1) }, "[0 2 3]"},
		"ack of a claimed job":    {func(ctx context.Context, h *harness) error { return h.Ack(ctx, 3) }, "[0 1 2]"},
		"discard":                 {func(ctx context.Context, h *harness) error { return h.Discard(ctx, 2) }, "[0 1 3]"},
		"cancel of a blocked job": {func(ctx context.Context, h *harness) error { return errorOf(h.Cancel(ctx, 0)) }, "[1 2 3]"},
		"trim":                    {func(_ context.Context, h *harness) error { return h.Term().AdvanceStart(3) }, "[3]"},
		"deletion":                {func(ctx context.Context, h *harness) error { return errorOf(h.Delete(ctx)) }, "[]"},
		"seek back": {func(ctx context.Context, h *harness) error {
			_, _, err := h.Seek(ctx, 0, false)
			return err
		}, "[2]"},
		"seek forward": {func(ctx context.Context, h *harness) error { // the redriven job is a dead letter again
			_, _, err := h.Seek(ctx, Latest, false)
			return err
		}, "[0 2]"},
	} {
		t.Run(name, func(t *testing.T) {
			runOrdered(t, Options{}, "a a b c", func(ctx context.Context, h *harness) {
				h.wantPoll(upTo(9), "0/1 2/1 3/1")
				h.ok(h.report(AckReject, 0, 1, "x"), h.report(AckReject, 2, 1, "x"))
				_, err := h.UpdateOne(ctx, AckRelease, 0, Update{Delivery: Delivery{Offset: 3}, Error: "x"})
				h.ok(err)
				h.wantPoll(upTo(9), "1/1 3/2")
				h.ok(h.report(AckRelease, 1, 1, "x"), h.Redrive(ctx, 0, h.reader))
				h.wantPoll(upTo(9), "")
				h.wantJobs("", "0=blocked 1=waiting 3=claimed")
				h.equal(h.failedOffsets(), "[0 1 2 3]")
				h.ok(c.change(ctx, h))
				h.equal(h.failedOffsets(), c.left)
			})
		})
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestLoadDeletesAnErrorWhoseJobWasLost(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.ok(h.report(AckRelease, 0, 1, "kept"), h.commit(ctx, func(m *machine) error {
			m.put(h.name, failureRecord, 7, Failure{Text: "orphan"}.encode(nil))
			return nil
		}))
		h.restart()
		h.equal(h.failedOffsets(), "[0]")
	})
}

func TestTextsTakeAQuarterOfTheAccountAndNeverFailANack(t *testing.T) {
	const jobs, limit = 400, 1 << 20
	text := strings.Repeat("x", 1024-failureBytes)
	run(t, Options{Memory: budget.New(limit)}, jobs, func(ctx context.Context, h *harness) {
		h.equal(h.claim(PollRequest{Visibility: time.Hour}, jobs), jobs)
		for offset := range ids.Offset(jobs - 2) {
			h.ok(h.report(AckRelease, offset, 1, text))
		}
		h.equal(h.info().Waiting, jobs-2)
		h.equal(results(len(h.failedOffsets()), h.opts.Memory.Used() > limit/4), results(limit/4/1024, true))

		h.restart()
		h.ok(h.report(AckReject, 300, 0, text), h.report(AckReject, 0, 0, "shorter"))
		h.expect("a restart keeps the sum", h.job(300).Failure.Text, "")
		h.expect("a replacement needs no further memory", h.job(0).Failure.Text, "shorter")
		h.ok(h.Discard(ctx, 0), h.report(AckReject, 301, 0, text))
		h.expect("a finished job makes room", h.job(301).Failure.Text, text)
	})
}

func TestErrorIsDroppedWhileTheAccountIsFull(t *testing.T) {
	memory := budget.New(1 << 20)
	run(t, Options{Memory: memory}, 1, func(_ context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		memory.Charge(memory.Limit())
		defer memory.Release(memory.Limit())
		h.ok(h.report(AckRelease, 0, 1, "x"))
		h.equal(results(h.info().Waiting, h.failedOffsets()), "[1 []]")
	})
}

func TestLongErrorsShortenAPage(t *testing.T) {
	const jobs = 100
	run(t, Options{}, jobs, func(ctx context.Context, h *harness) {
		h.equal(results(h.FailedJobs(ctx, 0, 1)), "[[] -1 <nil>]")
		h.claim(upTo(jobs), jobs)
		for offset := range ids.Offset(jobs) {
			h.ok(h.report(AckReject, offset, 1, strings.Repeat("x", 1024)))
		}
		letters, next, err := h.FailedJobs(ctx, 0, jobs)
		h.equal(results(len(letters), next, err), "[64 64 <nil>]")
		letters, next, err = h.FailedJobs(ctx, next, 2)
		h.equal(results(len(letters), next, err), "[2 66 <nil>]")
		letters, next, err = h.FailedJobs(ctx, 64, jobs-64)
		h.equal(results(len(letters), next, err), "[36 -1 <nil>]")
		dead, next, err := h.Jobs(ctx, JobDead, 0, jobs, storedReader{h})
		h.equal(results(len(dead), next, err), "[64 64 <nil>]")
	})
}

func TestCopyHasTheErrorAndStillFitsItsTopic(t *testing.T) {
	const jobs, maxBytes = 20, 8 << 10
	runCopying(t, Options{}, jobs, func(_ context.Context, h *harness, topic *deadLetterTopic) {
		topic.recreate(maxBytes)
		h.claim(upTo(jobs), jobs)
		text := func(i int) string { return fmt.Sprintf("%x", incompressible(512 * (i + 1))[512*i:]) }
		for i := range jobs {
			h.ok(h.report(AckReject, ids.Offset(i), 1, text(i)))
		}
		defer h.startService()()
		copies := 0
		topic.each(func(_ *recordbatch.Record, headers []string, batchBytes int) {
			h.equal(results(headers[len(headers)-1], batchBytes <= maxBytes), results("__dlq.errors.detail="+text(copies), true))
			copies++
		})
		h.equal(copies, jobs)
	})
}
