package queue

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
)

// A node lists the dead letters of other nodes, which may run a later release.
func TestUnknownReasonHasAName(t *testing.T) {
	if known, later := SkippedBySeek.String(), numReasons.String(); known != "skipped_by_seek" || later != "unknown" {
		t.Errorf("got %q and %q", known, later)
	}
}

func TestUnknownGroupHasNoDeadLetters(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.wantDead("the list is empty", "[]")
		h.equal(results(h.Discard(ctx, 0), h.Redrive(ctx, 0, h.reader)), results(errNotDeadLetter, errNotDeadLetter))
		h.equal(results(h.RedriveAll(ctx, AllDeadLetters)), results(0, nil))
		h.equal(results(h.DiscardAll(ctx, AllDeadLetters)), results(0, nil))
		h.expect("no request creates the group", h.info().Position, ids.NoOffset)
	})
}

func TestDeadLetterIsChargedOnceUntilItIsDiscarded(t *testing.T) {
	run(t, Options{Memory: budget.New(1 << 20)}, 1, func(ctx context.Context, h *harness) {
		h.moveCursor(0)
		idle := h.opts.Memory.Used()
		for range 2 {
			h.moveCursor(0)
			h.rejectNext(1)
			h.expect("one dead letter is charged", h.opts.Memory.Used()-idle, deadLetterBytes)
		}
		h.ok(h.Discard(ctx, 0))
		h.equal(h.Discard(ctx, 0), errNotDeadLetter)
		h.expect("discarding frees its memory", h.opts.Memory.Used(), idle)

		// Compaction leaves a tombstone without its record.
		h.repairState(0, h.stateLogEnd()-1, deadLetterRecord)
		h.info()
		h.expect("a load frees only what it has charged", h.opts.Memory.Used(), idle)
	})
}

func TestRejectionWithoutAnAttemptFailsOnlyForAReplacedWorker(t *testing.T) {
	for name, c := range map[string]struct {
		second, sender uint64 // connections; 1 had the first delivery
		attempt        uint32
		want           error
	}{
		"the replaced worker":                     {2, 1, 0, ErrClaimLost},
		"the replaced connection, for the holder": {2, 1, 2, nil},
		"a worker that had both deliveries":       {1, 1, 0, nil},
		"an operator":                             {2, 3, 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, Options{}, 1, func(ctx context.Context, h *harness) {
				h.wantPoll(PollRequest{MaxRecords: 1, Consumer: Consumer{Connection: 1}}, "0/1")
				h.wantPoll(PollRequest{MaxRecords: 1, Consumer: Consumer{Connection: c.second}, Wait: time.Minute}, "0/2")
				h.equal(h.DeadLetter(ctx, 0, c.attempt, c.sender), c.want)
				h.expect("only a success makes a dead letter", h.info().DeadLetters == 1, c.want == nil)
			})
		})
	}
}

func TestJobThatWaitsForItsRetryCanBeRejected(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.ok(h.Nack(ctx, 0, 1, time.Hour), h.DeadLetter(ctx, 0, 0, 0))
		h.equal(results(h.DeadLetters(ctx, 0, 9)), results([]DeadLetter{{UnixMs: time.Now().UnixMilli(), Attempts: 1}}, nil))
		h.equal(h.info().Lag, 0)
	})
}

func TestFailedRedriveKeepsTheDeadLetter(t *testing.T) {
	run(t, Options{}, 3, func(ctx context.Context, h *harness) {
		h.rejectNext(3)
		failure := errors.New("the object store is unavailable")
		h.expect("a failed read does not mean that the record is deleted",
			h.Redrive(ctx, 0, readFunc(func([]Span, int) error { return failure })), failure)
		h.expect("retention deletes the record during the read",
			h.Redrive(ctx, 0, h.interruptedReader(func() { h.ok(h.Term().AdvanceStart(1)) })), errRecordGone)
		h.expect("the record is deleted", h.Redrive(ctx, 0, storedReader{h}), errRecordGone)
		h.expect("an operator discards it during the read",
			h.Redrive(ctx, 2, h.interruptedReader(func() { h.ok(h.Discard(ctx, 2)) })), errNotDeadLetter)
		h.wantDead("a failure changes nothing", "[0 1]")
		h.ok(h.Redrive(ctx, 1, storedReader{h}))
		h.wantPoll(upTo(9), "1/1")
	})
}

// countingReader counts the reads that were not discarded.
type countingReader struct {
	fakeReader
	held int
}

func (r *countingReader) Read(spans []Span, maxRecords int) error {
	r.held++
	return r.fakeReader.Read(spans, maxRecords)
}

func (r *countingReader) Discard() { r.held-- }

func TestRedriveReturnsTheMemoryOfItsRead(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.rejectNext(1)
		r := new(countingReader)
		h.ok(h.Redrive(ctx, 0, r))
		h.equal(r.held, 0)
	})
}

// A seek keeps the dead letters, and delivers their records again.
func TestRedriveOfAJobThatASeekHasScheduledDeliversItOnce(t *testing.T) {
	for name, c := range map[string]struct {
		before func(context.Context, *harness)
		after  string
	}{
		"unread": {func(context.Context, *harness) {}, "0/1"},
		"claimed": {func(_ context.Context, h *harness) {
			h.wantPoll(PollRequest{MaxRecords: 9, Visibility: time.Hour}, "0/1")
		}, ""},
		"waiting for its retry": {func(ctx context.Context, h *harness) {
			h.wantPoll(upTo(9), "0/1")
			h.ok(h.Nack(ctx, 0, 1, time.Hour))
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, Options{}, 1, func(ctx context.Context, h *harness) {
				h.rejectNext(1)
				h.moveCursor(0)
				c.before(ctx, h)
				h.ok(h.Redrive(ctx, 0, h.reader))
				h.wantDead("the redrive removes the dead letter", "[]")
				h.equal(h.info().Lag, 1)
				h.wantPoll(upTo(9), c.after)
			})
		})
	}
	runOrdered(t, Options{}, "a a", func(ctx context.Context, h *harness) {
		h.moveCursor(1)
		h.rejectNext(1)
		h.moveCursor(0)
		h.wantPoll(upTo(9), "0/1")
		h.ok(h.Redrive(ctx, 1, h.reader))
		h.expect("a blocked job is not scheduled twice", h.info().Lag, 2)
	})
}

func TestRedriveAllLeavesTheDeadLettersOfDeletedRecords(t *testing.T) {
	run(t, Options{}, 4, func(ctx context.Context, h *harness) {
		h.rejectNext(4)
		h.ok(h.Term().AdvanceStart(2))
		h.equal(results(h.RedriveAll(ctx, AllDeadLetters)), results(2, nil))
		h.wantPoll(upTo(9), "2/1 3/1")
		h.wantDead("they can only be discarded", "[0 1]")
		h.equal(results(h.DiscardAll(ctx, AllDeadLetters)), results(2, nil))
		h.wantDead("discarding needs no record", "[]")
	})
}

// Otherwise it would never end while jobs keep failing, and would discard failures that the operator has not seen.
func TestDiscardAllEndsAtTheDeadLetterThatWasLastWhenItBegan(t *testing.T) {
	runBulk(t, Options{}, func(ctx context.Context, h *harness) {
		h.publish(1)
		h.rejectNext(bulkJobs)
		h.claim(asSession(1, 0), 1)
		h.wantSplit("discarding", func() {
			h.state.Pause()
			outcome := h.blockedCall(func() string { return fmt.Sprint(h.DiscardAll(ctx, AllDeadLetters)) })
			rejected := h.Acknowledge(ctx, Consumer{ShareSession: 1}, []AckRange{{bulkJobs, bulkJobs, []int8{AckReject}}})
			h.state.Resume()
			h.ok(rejected())
			h.equal(outcome(), fmt.Sprint(bulkJobs, nil))
		})
		h.wantDead("the later one remains", fmt.Sprint([]int{bulkJobs}))
	})
}

func TestDiscardAllStopsWhenItsClientLeaves(t *testing.T) {
	runBulk(t, Options{}, func(ctx context.Context, h *harness) {
		h.rejectNext(bulkJobs)
		gone, cancel := context.WithCancel(ctx)
		cancel()
		n, err := h.DiscardAll(gone, AllDeadLetters)
		h.equal(err, context.Canceled)
		h.expect("it stops early", n < bulkJobs, true)
		h.expect("it counts what it has done", n+h.info().DeadLetters, bulkJobs)
	})
}

func TestDeletingThousandsOfDeadLettersWritesBatchesOfLimitedSize(t *testing.T) {
	runBulk(t, Options{}, func(ctx context.Context, h *harness) {
		h.rejectNext(bulkJobs)
		h.wantSplit("deleting the group", func() { h.equal(results(h.Delete(ctx)), results(true, nil)) })
	})
}

func TestActionsOnAllDeadLettersLeaveThoseThatWereNotSeen(t *testing.T) {
	for name, act := range map[string]func(Queue, context.Context, Seen) (int, error){
		"discard": Queue.DiscardAll, "redrive": Queue.RedriveAll,
	} {
		t.Run(name, func(t *testing.T) {
			run(t, Options{}, 4, func(ctx context.Context, h *harness) {
				h.claim(asSession(1, 0), 4)
				reject := func(offset ids.Offset) {
					h.ok(h.Acknowledge(ctx, Consumer{ShareSession: 1}, []AckRange{{offset, offset, []int8{AckReject}}})())
				}
				reject(1)
				reject(2)
				seen := Seen{h.NowMs(), 2}
				reject(3) // in the same millisecond
				synctest.Sleep(time.Millisecond)
				reject(0)
				h.equal(results(act(h.Queue, ctx, seen)), results(2, nil))
				h.wantDead("the later ones remain", "[0 3]")
			})
		})
	}
}
