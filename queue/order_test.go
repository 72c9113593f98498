package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// configure adds a setting to the queue.
func (h *harness) configure(name, value string) {
	values := map[string]string{name: value}
	for n, v := range metadata.QueueConfig(h.image, &metadata.Topic{ID: ids.TopicID{1}}, "g").Values {
		if n != name {
			values[n] = v
		}
	}
	b := metadata.NewBuilder(h.image)
	b.PutGroupConfig(&metadata.GroupConfig{Topic: ids.TopicID{1}, Group: "g", Values: values})
	h.image = b.Build(h.image.Version() + 1)
}

// runOrdered is like run, for an ordered queue with the jobs of publishKeys.
func runOrdered(t *testing.T, opts Options, jobs string, test func(context.Context, *harness)) {
	t.Helper()
	run(t, opts, 0, func(ctx context.Context, h *harness) {
		h.configure(metadata.QueueOrder, metadata.OrderKey)
		h.publishKeys(jobs)
		test(ctx, h)
	})
}

// publishKeys publishes one compressed batch with a job for each word, which is KEY or KEY@DELAY. "-" is a null key.
func (h *harness) publishKeys(jobs string) {
	if jobs != "" {
		h.stream.Append(h.t, h.keyedBatch(jobs))
	}
}

func (h *harness) keyedBatch(jobs string) []byte {
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: recordbatch.CodecSnappy})
	for job := range strings.FieldsSeq(jobs) {
		name, delay, delayed := strings.Cut(job, "@")
		var key []byte
		if name != "-" {
			key = []byte(name)
		}
		var headers []recordbatch.RecordHeader
		if delayed {
			d, err := time.ParseDuration(delay)
			h.ok(err)
			headers = append(headers, recordbatch.RecordHeader{Key: []byte(recordbatch.DeliverAtHeader), Value: []byte(in(d))})
		}
		b.Append(time.Now().UnixMilli(), key, nil, headers...)
	}
	batch, err := b.Build()
	h.ok(err)
	return batch
}

// wantBlocked expects the number of blocked jobs, the offset that blocks the most, and how many those are.
func (h *harness) wantBlocked(blocked, blocker, behind int) {
	h.t.Helper()
	info := h.info()
	h.equal(results(info.Blocked, info.Blocker, info.BehindBlocker), results(blocked, blocker, behind))
}

func TestKeyHasOneActiveJob(t *testing.T) {
	runOrdered(t, Options{}, "a b a - b - b", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1 1/1 3/1 5/1")
		h.wantBlocked(3, 1, 2)
		h.wantPoll(asSession(1, 9), "")
		h.ok(h.Ack(ctx, 1))
		h.wantPoll(asSession(1, 9), "4/1")
		h.ok(h.acknowledge(1, 4, 4, AckAccept), h.Ack(ctx, 0, 3, 5))
		h.wantPoll(upTo(9), "2/1 6/1")
		h.wantBlocked(0, 0, 0)
	})
}

func TestFinishedJobWakesAWaitingPoll(t *testing.T) {
	runOrdered(t, Options{}, "a a", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		time.AfterFunc(time.Millisecond, func() { h.ok(h.Ack(ctx, 0)) })
		h.wantAfter(time.Millisecond, "1/1")
	})
}

func TestJobBlocksItsKeyUntilItsRetriesEnd(t *testing.T) {
	runOrdered(t, Options{MaxAttempts: 4}, "a a a", func(ctx context.Context, h *harness) {
		h.wantPoll(asSession(1, 9), "0/1")
		h.ok(h.acknowledge(1, 0, 0, AckRelease))
		h.wantPoll(upTo(9), "0/2")
		h.ok(h.Nack(ctx, 0, 2, 5*time.Second))
		h.wantBlocked(2, 0, 2)
		h.restart()
		h.wantAfter(5*time.Second, "0/3")
		h.wantAfter(time.Second, "0/4")
		h.wantAfter(time.Second, "1/1")
		h.ok(h.DeadLetter(ctx, 1, 1, 0))
		h.wantPoll(upTo(9), "2/1")
	})
}

func TestDelayedJobJoinsItsKeyWhenDue(t *testing.T) {
	runOrdered(t, Options{}, "a@500ms a a b@1h b", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "1/1 4/1")
		time.Sleep(time.Second / 2)
		h.wantPoll(upTo(9), "")
		h.wantBlocked(2, 1, 2)
		h.ok(h.Ack(ctx, 1, 4))
		h.wantPoll(upTo(9), "0/1")
		h.ok(h.Ack(ctx, 0))
		h.wantPoll(upTo(9), "2/1")
	})
}

func TestRedrivenJobWaitsForItsKey(t *testing.T) {
	runOrdered(t, Options{}, "a a a", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		h.ok(h.DeadLetter(ctx, 0, 1, 0))
		h.wantPoll(upTo(9), "1/1")
		h.equal(results(h.RedriveAll(ctx, AllDeadLetters)), "[1 <nil>]")
		h.wantPoll(upTo(9), "")
		h.equal(h.Ack(ctx, 0), errNotDelivered)
		h.ok(h.Ack(ctx, 1))
		h.restart()
		h.wantPoll(upTo(9), "0/1")
	})
}

func TestLateAcknowledgementCannotFreeAKeyThatIsInUse(t *testing.T) {
	runOrdered(t, Options{}, "a a a", func(ctx context.Context, h *harness) {
		h.wantPoll(asSession(1, 9), "0/1")
		h.wantAfter(time.Second, "0/2")
		h.wantAfter(time.Second, "0/3")
		h.equal(h.acknowledge(1, 0, 0, AckAccept), errNotHolder)
		h.equal(results(h.Queue.Ack(ctx, Delivery{Offset: 0, Attempt: 2}), h.DeadLetter(ctx, 0, 2, 0)), results(ErrClaimLost, ErrClaimLost))
		h.equal(results(h.Ack(ctx, 1), h.DeadLetter(ctx, 1, 0, 0)), results(errNotDelivered, errNotDelivered))
		h.wantPoll(upTo(9), "")
		h.ok(h.Ack(ctx, 0))
		h.wantPoll(upTo(9), "1/1")
	})
}

func TestClaimedJobKeepsItsKeyUnderANewLeader(t *testing.T) {
	for name, change := range map[string]func(*harness){
		"crash":        (*harness).restart,
		"planned move": (*harness).handOver,
		"clean stop": func(h *harness) {
			h.s.PrepareStop()
			h.s.Abandon(h.rt.ID(), "g", Consumer{ShareSession: 1})
			h.restart()
		},
	} {
		t.Run(name, func(t *testing.T) {
			runOrdered(t, Options{MaxAttempts: 1}, "a b c a b c", func(ctx context.Context, h *harness) {
				h.wantPoll(asSession(1, 1), "0/1")
				h.wantPoll(upTo(9), "1/1 2/1")
				change(h)
				h.publishKeys("d")
				h.wantPoll(upTo(9), "6/1")
				h.ok(h.Ack(ctx, 6), h.Queue.Ack(ctx, Delivery{Offset: 1, Attempt: 1}))
				h.equal(results(h.Extend(ctx, 2, 1, time.Hour)), "[1h0m0s <nil>]")
				h.wantPoll(upTo(9), "4/1")
				h.ok(h.Ack(ctx, 4))
				if name == "crash" {
					h.wantAfter(time.Second, "3/1") // the job had no attempts left
					return
				}
				h.wantAfter(time.Second, "0/2") // a new number, although the first attempt does not count
				h.equal(h.Queue.Ack(ctx, Delivery{Offset: 0, Attempt: 1}), ErrClaimLost)
				h.wantAfter(time.Second, "3/1")
			})
		})
	}
}

func TestRemovedJobsLeaveNoKeyBlocked(t *testing.T) {
	seek := func(to ids.Offset) func(*harness) {
		return func(h *harness) {
			_, _, err := h.Seek(h.t.Context(), to, false)
			h.ok(err)
		}
	}
	for name, c := range map[string]struct {
		remove func(*harness)
		want   string
	}{
		"seek forward": {seek(4), "4/1 5/1"},
		"seek back":    {seek(0), "0/1 1/1"},
		"retention":    {func(h *harness) { h.ok(h.Term().AdvanceStart(4)) }, "4/1 5/1"},
		"compaction": {func(h *harness) {
			for offset := range ids.Offset(4) {
				h.reader[offset] = true
			}
			time.Sleep(time.Minute)
		}, "4/1 5/1"},
	} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/restart=", restart), func(t *testing.T) {
				runOrdered(t, Options{}, "a b a b a b", func(ctx context.Context, h *harness) {
					h.wantPoll(upTo(9), "0/1 1/1")
					h.ok(h.Nack(ctx, 1, 1, time.Minute))
					c.remove(h)
					if restart {
						h.info()
						h.restart()
						h.info()
					}
					time.Sleep(time.Second)
					h.wantPoll(upTo(9), c.want)
				})
			})
		}
	}
}

func TestOrderAppliesToJobsThatWereNotDeliveredYet(t *testing.T) {
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		h.publishKeys("a a a a a")
		h.wantPoll(upTo(2), "0/1 1/1")
		h.configure(metadata.QueueOrder, metadata.OrderKey)
		h.ok(h.Ack(ctx, 0, 1))
		h.wantPoll(upTo(9), "2/1")
		h.configure(metadata.QueueOrder, metadata.OrderNone)
		h.publishKeys("a")
		h.wantPoll(upTo(9), "3/1 4/1 5/1")
	})
}

func TestRecordWithAnUnreadableKeyBlocksNothing(t *testing.T) {
	runOrdered(t, Options{MaxDecodedBytes: 1000}, strings.Repeat("a", 2000), func(ctx context.Context, h *harness) {
		h.publishKeys("a")
		h.wantPoll(upTo(9), "1/1")
		want := []DeadLetter{{UnixMs: time.Now().UnixMilli(), Reason: Undeliverable}}
		h.equal(results(h.DeadLetters(ctx, 0, 9)), results(want, nil))
	})
}

// publishBusyKey publishes thousands of jobs with the key "a".
func (h *harness) publishBusyKey(thousands int) {
	batch := h.keyedBatch(strings.Repeat("a ", 1000))
	for range thousands {
		h.stream.Append(h.t, slices.Clone(batch))
	}
}

func TestOtherKeyOvertakesAMillionBlockedJobs(t *testing.T) {
	testutil.Slow(t)
	const jobs = 1_000_000
	runOrdered(t, Options{MaxInFlight: 2, Memory: budget.New(64 << 20)}, "", func(ctx context.Context, h *harness) {
		h.publishBusyKey(jobs / 1000)
		h.publishKeys("b")
		h.wantPoll(upTo(1), "0/1")
		h.wantPoll(upTo(1), fmt.Sprint(jobs, "/1"))
		h.wantBlocked(jobs-1, 0, jobs-1)
		h.equal(h.opts.Memory.Used() < 64*jobs, true)
		h.equal(results(h.Delete(ctx)), "[true <nil>]")
	})
}

func TestBlockedJobsTakeAtMostHalfOfTheMemory(t *testing.T) {
	testutil.SlowWithRace(t)
	const limit, jobs = 64 << 10, 3000
	runOrdered(t, Options{Memory: budget.New(limit)}, "", func(ctx context.Context, h *harness) {
		h.publishBusyKey(jobs / 1000)
		h.publishKeys("b")
		h.wantPoll(upTo(1), "0/1")
		h.wantPoll(upTo(1), "")
		if used := h.opts.Memory.Used(); used > limit*2/3 { // the last growth of a slice can exceed the half
			t.Fatalf("%d blocked jobs use %d bytes", h.info().Blocked, used)
		}
		h.equal(strings.Contains(fmt.Sprint(h.s.Warnings(ctx)), "blocked jobs fill their share of the queue's memory"), true)

		others := h.opts.Memory.Available()
		h.opts.Memory.Charge(others)
		h.ok(h.Ack(ctx, 0))
		h.wantPoll(upTo(1), "1/1")
		h.opts.Memory.Release(others)

		for offset := ids.Offset(1); h.info().Blocked+int(offset) < jobs-1; offset++ {
			h.ok(h.Ack(ctx, offset))
			records, err := h.Poll(ctx, PollRequest{Reader: storedReader{h}, MaxRecords: 9})
			h.equal(results(records[0].Offset, err), results(offset+1, nil))
		}
		h.equal(h.info().Warnings, "[]")
	})
}

func TestDisconnectedConsumerKeepsItsKeyUntilItsClaimEnds(t *testing.T) {
	runOrdered(t, Options{}, "a a - b", func(ctx context.Context, h *harness) {
		h.wantPoll(asSession(1, 2), "0/1 2/1")
		h.s.Disconnect(h.rt.ID(), "g", Consumer{ShareSession: 1})
		h.wantPoll(upTo(9), "2/2 3/1") // a job without a key holds nothing up
		h.ok(h.Ack(ctx, 2, 3))
		time.Sleep(time.Second)
		h.wantPoll(upTo(1), "0/2")
	})
}

func TestDueJobsAreScannedOnlyWithinTheMemoryLimit(t *testing.T) {
	testutil.Slow(t)
	const limit, jobs = 2 << 20, 30_000
	runOrdered(t, Options{Memory: budget.New(limit)}, "", func(_ context.Context, h *harness) {
		for first := 0; first < jobs; first += 1000 {
			var keys strings.Builder
			for i := range 1000 {
				fmt.Fprint(&keys, first+i, "@1s ")
			}
			h.publishKeys(keys.String())
		}
		h.wantPoll(upTo(1), "")
		time.Sleep(2 * time.Second)
		h.wantPoll(upTo(1), "0/1")
		if used := h.opts.Memory.Used(); used > limit {
			t.Errorf("%d bytes are in use", used)
		}
	})
}

func TestBlockedJobsLeaveMemoryForTheirUsersOtherQueues(t *testing.T) {
	const limit = 1 << 20
	runOrdered(t, Options{Memory: budget.New(limit)}, "", func(_ context.Context, h *harness) {
		h.opts.Memory.Charge(limit * 6 / 10) // the blocked jobs of other partitions
		defer h.opts.Memory.Release(limit * 6 / 10)
		h.publishBusyKey(30)
		h.wantPoll(upTo(1), "0/1")
		h.wantPoll(upTo(1), "")
		if free := h.opts.Memory.Available(); free < limit*3/10 {
			t.Errorf("only %d bytes are free", free)
		}
	})
}

func TestTurningTheOrderOffReleasesBlockedJobsToAWaitingPoll(t *testing.T) {
	runOrdered(t, Options{}, "a a a", func(_ context.Context, h *harness) {
		h.wantPoll(PollRequest{MaxRecords: 9, Visibility: time.Hour}, "0/1")
		outcome := h.blockedPoll()
		h.configure(metadata.QueueOrder, metadata.OrderNone)
		h.wantBlocked(0, 0, 0)
		h.equal(outcome(), "1/1 2/1")
	})
}

func TestPollLetsNewKeysOvertakeABusyOne(t *testing.T) {
	runOrdered(t, Options{}, "a a", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		h.ok(h.Ack(ctx, 0))
		h.publishKeys("b")
		h.wantPoll(upTo(9), "1/1 2/1")
	})
}

// A backlog of blocked jobs must neither delay a job that is known nor hide one of another key.
func TestPollScansABacklogOnlyUntilItHasAJob(t *testing.T) {
	const thousands = maxWithheldRecords/1000 + 1
	worker := func(connection uint64, n int) PollRequest {
		return PollRequest{MaxRecords: n, Reclaim: true, Consumer: Consumer{Name: "w", Connection: connection}}
	}
	for name, c := range map[string]struct {
		nackAfter   time.Duration // negative for no nack
		poll        PollRequest
		want        string
		wantBlocked int
	}{
		"no job":        {-1, upTo(1), fmt.Sprint(thousands*1000+1, "/1"), thousands * 1000},
		"too few jobs":  {0, upTo(2), "0/2", maxWithheldRecords},
		"ready job":     {0, upTo(1), "0/2", 0},
		"due job":       {time.Millisecond, upTo(1), "0/2", 0},
		"reclaimed job": {-1, worker(2, 1), "0/2", 0},
	} {
		t.Run(name, func(t *testing.T) {
			runOrdered(t, Options{}, "a", func(ctx context.Context, h *harness) {
				h.wantPoll(worker(1, 1), "0/1")
				if c.nackAfter >= 0 {
					h.ok(h.Nack(ctx, 0, 1, c.nackAfter))
					time.Sleep(c.nackAfter)
				}
				h.publishBusyKey(thousands)
				h.publishKeys("b")
				h.wantPoll(c.poll, c.want)
				h.equal(h.info().Blocked, c.wantBlocked)
				h.skipReplayCheck()
			})
		})
	}
}

// The reader of a share consumer passes over the stream once, and would report an earlier job as compacted.
func TestDueJobsAreScannedInOffsetOrder(t *testing.T) {
	jobs := "a@2ms " + strings.Repeat("x@1h ", blockOffsets) + "b@1ms"
	runOrdered(t, Options{}, jobs, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "")
		time.Sleep(2 * time.Millisecond)
		h.equal(h.pollOutcome(ctx, PollRequest{MaxRecords: 9, Reader: readFunc(func(spans []Span, n int) error {
			if !slices.IsSortedFunc(spans, func(a, b Span) int { return cmp.Compare(a.From, b.From) }) {
				return errors.New("the spans are not in offset order")
			}
			return h.Read(spans, n)
		})}), "0/1 65/1")
	})
}

func TestScanOfDueJobsHandlesEachByItsOwnRecord(t *testing.T) {
	for _, cancelled := range []bool{false, true} {
		runOrdered(t, Options{MaxDecodedBytes: 1000}, "compacted@1s", func(ctx context.Context, h *harness) {
			h.publishKeys(strings.Repeat("unreadable", 200))
			h.publishKeys("readable@1s")
			h.wantPoll(upTo(9), "")
			h.equal(results(h.RedriveAll(ctx, AllDeadLetters)), "[1 <nil>]")
			h.reader[0] = true
			time.Sleep(time.Second)
			got := h.pollOutcome(ctx, PollRequest{MaxRecords: 9, Reader: h.interruptedReader(func() {
				if cancelled {
					h.wantCancel(Cancelled, 0, 1, 2)
				}
			})})
			dead, err := h.deadOffsets(0, 9)
			h.ok(err)
			want := "[2/1 [1] 1 1]"
			if cancelled {
				want = "[ [] 0 0]"
			}
			h.equal(results(got, dead, h.info().Removed, h.info().Lag), want)
		})
	}
}

// The jobs after the point where a Reader stops must not be mistaken for records that compaction has removed.
func TestScanOfDueJobsThatStopsEarlyLosesNoJob(t *testing.T) {
	runOrdered(t, Options{}, "a@1s b@1s compacted@1s", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "")
		time.Sleep(time.Second)
		h.reader[2] = true
		got := h.pollOutcome(ctx, PollRequest{MaxRecords: 9, Reader: readFunc(func(spans []Span, n int) error {
			if spans[0].withheld.scan {
				spans[0].End = spans[0].From + 1
			}
			return h.Read(spans, n)
		})})
		if removed := h.info().Removed; got != "0/1 1/1" || removed != 1 {
			h.t.Errorf("got %q and %d removed jobs, want jobs 0 and 1, and only job 2 removed", got, removed)
		}
	})
}

// The cluster's clock is corrected when a node's own clock turns out to be ahead.
func TestPollEndsAlthoughTheClockGoesBackWhileItScansDueJobs(t *testing.T) {
	var correction time.Duration
	opts := Options{ClusterNow: func() time.Time { return time.Now().Add(correction) }}
	runOrdered(t, opts, "a@1s b@1s", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "")
		time.Sleep(time.Second)
		start := time.Now()
		got := h.pollOutcome(ctx, PollRequest{MaxRecords: 9, Reader: readFunc(func(spans []Span, n int) error {
			if correction == 0 { // the first read stops early, so that another must follow
				correction, spans[0].End = -time.Minute, spans[0].From+1
			}
			time.Sleep(10 * time.Millisecond)
			return h.Read(spans, n)
		})})
		if took := time.Since(start); took > time.Second {
			h.t.Errorf("the poll kept reading for %v, until the clock had caught up", took)
		}
		h.expect("the jobs that were due when the poll began are delivered", got, "0/1 1/1")
	})
}

func TestJobThatBecomesDueDuringAPollIsNotOvertakenByALaterJobOfItsKey(t *testing.T) {
	for name, tc := range map[string]struct{ before, meanwhile, want string }{
		"with the same delivery time":         {"a@1s a@1s", "", "0/1"},
		"that is written after it became due": {"a@1s b@1h", "a", "0/1"},
		"if both are written during the poll": {"b@1h b@1h", "a@0s a", "2/1"},
		"unless it is not due yet":            {"a@1h a", "", "1/1"},
	} {
		runOrdered(t, Options{}, tc.before, func(ctx context.Context, h *harness) {
			first := true
			reader := readFunc(func(spans []Span, n int) error {
				if first { // the first read stops early, and the delivery time passes during it
					first, spans[0].End = false, spans[0].From+1
					time.Sleep(2 * time.Second)
					h.publishKeys(tc.meanwhile)
				}
				return h.Read(spans, n)
			})
			h.expect(name, h.pollOutcome(ctx, PollRequest{MaxRecords: 9, Wait: time.Minute, Reader: reader}), tc.want)
		})
	}
}

func TestPollThatBeginsJustBeforeABacklogIsDueDeliversWithoutReadingAllOfIt(t *testing.T) {
	runOrdered(t, Options{}, strings.Repeat("a@1s ", 100), func(ctx context.Context, h *harness) {
		var read ids.Offset
		reader := readFunc(func(spans []Span, n int) error {
			spans[0].End = min(spans[0].End, spans[0].From+10)
			read = max(read, spans[0].End)
			time.Sleep(time.Second)
			return h.Read(spans, n)
		})
		h.expect("the first job is due", h.pollOutcome(ctx, PollRequest{MaxRecords: 1, Reader: reader}), "0/1")
		if read > 50 {
			h.t.Errorf("the poll read %d of 100 jobs before it delivered one", read)
		}
	})
}

func TestSteadySupplyOfDueJobsDoesNotKeepAPollScanning(t *testing.T) {
	runOrdered(t, Options{}, "", func(ctx context.Context, h *harness) {
		for second := range 60 {
			h.publishKeys(fmt.Sprintf("a@%ds", second+1))
		}
		h.wantPoll(upTo(1), "")
		time.Sleep(time.Second)
		start := time.Now()
		reader := readFunc(func(spans []Span, n int) error {
			time.Sleep(time.Second) // another job becomes due during each read
			return h.Read(spans, n)
		})
		h.expect("the first job is due", h.pollOutcome(ctx, PollRequest{MaxRecords: 1, Reader: reader}), "0/1")
		if took := time.Since(start); took > 5*time.Second {
			h.t.Errorf("the first job was delivered %v late", took)
		}
	})
}

func TestDueJobIsDeliveredWithoutMemoryButNeverBeforeItsKeyIsKnown(t *testing.T) {
	runOrdered(t, Options{Memory: budget.New(1 << 20)}, "a a@1ms b c@1ms", func(_ context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		time.Sleep(time.Millisecond)
		defer h.leaveMemory(0)()
		h.wantPoll(upTo(9), "2/1")
		h.wantPoll(upTo(9), "3/1")
		h.wantBlocked(1, 0, 1)
	})
}

// distinctKeys returns n jobs for publishKeys, each with a key of its own and with the given suffix.
func distinctKeys(n int, suffix string) string {
	var jobs strings.Builder
	for i := range n {
		fmt.Fprint(&jobs, i, suffix, " ")
	}
	return jobs.String()
}

// A pending job with a key of its own needs several times the memory of a waiting one.
func TestBacklogThatBecomesDueStaysWithinTheMemoryLimit(t *testing.T) {
	const limit, jobs = 400 << 10, 4000
	runOrdered(t, Options{Memory: budget.New(limit)}, distinctKeys(jobs, "@1s"), func(_ context.Context, h *harness) {
		h.wantPoll(upTo(1), "")
		time.Sleep(time.Second)
		h.wantPoll(upTo(1), "0/1")
		if used := h.opts.Memory.Used(); used > limit {
			h.t.Errorf("got %d bytes in use, want at most %d", used, limit)
		}
		h.skipReplayCheck()
	})
}

// One plan examines only some of the due jobs. Until it has seen them all, any key may have an earlier job.
func TestDueJobBehindManyRetriesIsNotOvertaken(t *testing.T) {
	const retries = (maxDueScan/blockOffsets + 1) * blockOffsets
	jobs := strings.Repeat("- ", retries) + "a@1s a"
	runOrdered(t, Options{Memory: budget.New(1 << 20)}, jobs, func(ctx context.Context, h *harness) {
		h.pollOutcome(ctx, upTo(retries/2))
		h.pollOutcome(ctx, upTo(retries/2))
		for offset := range ids.Offset(retries) {
			h.ok(h.Nack(ctx, offset, 1, time.Second))
		}
		time.Sleep(time.Second)
		defer h.leaveMemory(2 * jobBytes)() // so that the retries do not fill the poll
		h.wantPoll(upTo(9), "0/2 1/2")
		h.skipReplayCheck()
	})
}

// The memory of running jobs is limited by the in-flight limit, and must not count against that of blocked jobs.
func TestOrderedQueueWithoutBlockedJobsCanUseAllItsMemory(t *testing.T) {
	const running = 400
	for available, want := range map[int64]string{jobBytes: fmt.Sprint(running, "/1"), jobBytes - 1: ""} {
		jobs := distinctKeys(running, "")
		runOrdered(t, Options{Memory: budget.New(1 << 20)}, jobs, func(ctx context.Context, h *harness) {
			h.pollOutcome(ctx, upTo(running))
			h.publishKeys("next")
			defer h.leaveMemory(available)()
			h.wantPoll(upTo(1), want)
		})
	}
}

func TestWarningAboutBlockedJobsRequiresThatTheyStopTheScan(t *testing.T) {
	for name, c := range map[string]struct {
		read, unread string
		available    int64
		want         int
	}{
		"stopped":        {"a a", "b", 0, 1},
		"enough memory":  {"a a", "b", 512 << 10, 0},
		"nothing unread": {"a a", "", 0, 0},
		"none blocked":   {"a", "b", 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			runOrdered(t, Options{Memory: budget.New(1 << 20)}, c.read, func(_ context.Context, h *harness) {
				h.wantPoll(upTo(1), "0/1")
				h.publishKeys(c.unread)
				defer h.leaveMemory(c.available)()
				h.equal(len(h.info().Warnings), c.want)
			})
		})
	}
}

func TestPollThatWaitsForMemoryWakesWhenRetentionRemovesBlockedJobs(t *testing.T) {
	runOrdered(t, Options{Memory: budget.New(16 << 10)}, "", func(ctx context.Context, h *harness) {
		h.publishBusyKey(1)
		h.publishKeys("b")
		h.wantPoll(upTo(1), "0/1")
		h.ok(h.Nack(ctx, 0, 1, time.Hour))
		outcome := h.blockedPoll()
		h.ok(h.Term().AdvanceStart(1000))
		h.info()
		h.equal(outcome(), "1000/1")
	})
}

// The poll that has scanned a job may fail or time out before it takes the job.
func TestPollThatWaitsForMemoryWakesWhenAnotherHasScannedAJob(t *testing.T) {
	runOrdered(t, Options{Memory: budget.New(1 << 20)}, "a x@1m", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1") // job 1 is due before the later delayed jobs, which therefore wake no poll
		release := h.leaveMemory(0)
		// The delayed jobs make the scan so large that its poll waits for the commit before it takes the first job.
		h.publishKeys("b " + strings.Repeat("x@1h ", 2*uncommittedScanRecords))
		p := h.idlePoller()
		woken := h.blockedCall(func() string { return fmt.Sprint(Wait(ctx, p)) })
		release()
		h.state.Pause()
		scanner := h.blockedPoll()
		h.equal(woken(), true)
		h.state.Resume()
		h.equal(scanner(), "2/1")
	})
}

func TestNewLeaderKeepsOnlyTheKeysOfJobsThatWereDelivered(t *testing.T) {
	runOrdered(t, Options{}, "a b -", func(_ context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.wantPoll(PollRequest{WaitOnly: true}, "") // activates the next job, but does not deliver it
		h.restart()
		h.wantPoll(upTo(9), "1/1 2/1")
		h.restart()
		h.wantPoll(upTo(9), "2/2")
	})
}

// A ready job takes several times the memory of a pending one, and no poll may follow that claims it.
func TestJobThatIsActivatedButNotClaimedIsChargedAndStored(t *testing.T) {
	runOrdered(t, Options{Memory: budget.New(1 << 20)}, "a b", func(_ context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.info() // waits until the writes have returned their memory
		pending := h.opts.Memory.Used()
		h.wantPoll(PollRequest{WaitOnly: true}, "")
		h.equal(h.info().Ready, 1)
		if ready := h.opts.Memory.Used(); ready <= pending {
			h.t.Errorf("%d bytes are charged with a ready job, and %d with a pending one", ready, pending)
		}
		h.restart()
		h.equal(h.info().Ready, 1)
	})
}

// A record about its key would outlive the group's deletion, and create the group again at the next load.
func TestJobThatIsFinishedWhileItAwaitsARetryLeavesNoKeyStored(t *testing.T) {
	runOrdered(t, Options{}, "a", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.ok(h.Nack(ctx, 0, 1, time.Hour), h.Ack(ctx, 0))
		h.equal(h.liveRecordTypes(), []recordType{cursorRecord, partitionsRecord, orderRecord})
	})
}

func TestRunningJobStillBlocksAnEarlierDueJobAfterARestart(t *testing.T) {
	runOrdered(t, Options{}, "a@1ms a", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "1/1")
		time.Sleep(time.Millisecond)
		h.wantPoll(upTo(9), "")
		h.restart()
		h.wantPoll(upTo(9), "")
		h.ok(h.Ack(ctx, 1))
		h.wantPoll(upTo(9), "0/1")
	})
}

// Its stored hash remains until another job is added to its block.
func TestJobThatWasDeliveredWithoutOrderHoldsNoKeyAfterARestart(t *testing.T) {
	runOrdered(t, Options{}, "a a a", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.ok(h.Ack(ctx, 0))
		h.configure(metadata.QueueOrder, metadata.OrderNone)
		h.wantPoll(upTo(1), "1/1")
		h.configure(metadata.QueueOrder, metadata.OrderKey)
		h.restart()
		h.ok(h.Ack(ctx, 1))
		h.wantPoll(upTo(1), "2/1")
	})
}

func TestBlockedJobsAreChargedAgainAfterARestart(t *testing.T) {
	runOrdered(t, Options{Memory: budget.New(1 << 20)}, distinctKeys(100, ""), func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(1), "0/1")
		h.ok(h.Ack(ctx, 0))
		before := h.opts.Memory.Used()
		h.restart()
		h.info()
		if after := h.opts.Memory.Used(); after < before*3/4 {
			h.t.Errorf("got %d bytes in use after the restart, want about %d", after, before)
		}
	})
}

func TestKeyOfALostRecordDoesNotApplyToTheJobThatReplacesIt(t *testing.T) {
	runOrdered(t, Options{}, "a a a", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		h.replaceRecordsFrom(1)
		h.equal(h.info().Lag, 3)
		h.wantPoll(upTo(9), "")
		h.wantBlocked(2, 0, 2)
	})
}

func TestBlockedJobOfALostRecordDoesNotReturnAtALaterRestart(t *testing.T) {
	runOrdered(t, Options{}, "a a", func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		h.replaceRecordsFrom(1)
		h.wantCancel(Cancelled, 1)
		h.wantPoll(upTo(9), "")
		h.restart()
		h.ok(h.Ack(ctx, 0))
		if got := h.pollOutcome(ctx, upTo(9)); got != "" {
			h.t.Errorf("got %q, want nothing: the job that has replaced the lost one was cancelled", got)
		}
	})
}

// A repair may make a queue repeat or skip jobs, but it must not stop a key forever, or deliver one job to two workers.
func TestRepairOfTheStateLogLeavesNoKeyBlocked(t *testing.T) {
	for name, c := range map[string]struct {
		lost       []recordType
		onlyLatest bool     // only the records of the delivery are lost, and not those of the scan
		want       []string // the results of successive polls, each of which is acknowledged
	}{
		"nothing":           {nil, false, []string{"0/2", "1/1", "2/1"}},
		"hashes":            {[]recordType{keyHashesRecord}, false, []string{"0/2 1/1", "2/1"}},
		"key states":        {[]recordType{keyStatesRecord}, false, []string{"0/2"}},
		"latest key states": {[]recordType{keyStatesRecord}, true, []string{"0/2 1/1", "2/1"}},
		"jobs":              {[]recordType{jobRecord}, false, []string{"1/1", "2/1"}},
		"all but hashes":    {[]recordType{jobRecord, keyStatesRecord}, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			runOrdered(t, Options{}, "a a a", func(ctx context.Context, h *harness) {
				h.wantPoll(upTo(9), "0/1")
				var from ids.Offset
				h.eachStateRecord(func(r *recordbatch.Record) {
					if c.onlyLatest && recordType(r.Key[0]) == keyHashesRecord {
						from = ids.Offset(r.Offset) + 2 // after the key states that were written with it
					}
				})
				h.repairState(from, h.stateLogEnd(), c.lost...)
				h.info()
				time.Sleep(time.Second)
				for _, want := range c.want {
					h.wantPoll(upTo(9), want)
					for _, job := range strings.Fields(want) {
						h.ok(h.Ack(ctx, ids.Offset(job[0]-'0')))
					}
				}
				h.equal(h.info(), Info{Position: 3, HighWatermark: 3})
				h.equal(h.liveRecordTypes(), []recordType{cursorRecord, partitionsRecord, orderRecord})
			})
		})
	}
}

func TestRepairThatDropsAnAckLeavesAKeyOneActiveJob(t *testing.T) {
	jobs := "a " + strings.Repeat("x@1h ", blockOffsets-1) + "a"
	runOrdered(t, Options{}, jobs, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1")
		from := h.stateLogEnd()
		h.ok(h.Ack(ctx, 0))
		end := h.stateLogEnd()
		h.wantPoll(upTo(9), "64/1")
		h.repairState(from, end, jobRecord, keyStatesRecord, keyHashesRecord)
		h.publishKeys("a a")
		h.ok(h.Ack(ctx, 64))
		h.wantPoll(upTo(9), "")
		h.ok(h.Ack(ctx, 0))
		h.wantPoll(upTo(9), "65/1")
	})
}
