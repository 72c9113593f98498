package queue

import (
	"context"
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
	runV2(t, opts, 0, func(ctx context.Context, h *harness) {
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
		h.equal(results(h.RedriveAll(ctx)), "[1 <nil>]")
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
						time.Sleep(time.Second)
					}
					h.wantPoll(upTo(9), c.want)
				})
			})
		}
	}
}

func TestOrderAppliesToJobsThatWereNotDeliveredYet(t *testing.T) {
	runV2(t, Options{}, 0, func(_ context.Context, h *harness) {
		h.publishKeys("a a a a a")
		h.wantPoll(upTo(2), "0/1 1/1")
		h.configure(metadata.QueueOrder, metadata.OrderKey)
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
