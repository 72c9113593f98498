package queue

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

func TestLongPoll(t *testing.T) {
	run(t, Options{}, 0, func(_ context.Context, h *harness) {
		h.wantPoll(upTo(1), "")
		h.wantAfter(30*time.Second, "")
		time.AfterFunc(time.Millisecond, func() { h.publish(1) })
		h.wantAfter(time.Millisecond, "0/1")
		h.wantAfter(time.Second, "0/2")
		h.wantPoll(PollRequest{MaxRecords: 1, Wait: time.Minute, Visibility: 5 * time.Second}, "0/3")
		h.wantAfter(5*time.Second, "0/4")
	})
}

func TestWaitOnlyPollClaimsNothing(t *testing.T) {
	run(t, Options{}, 0, func(_ context.Context, h *harness) {
		wait := func(want time.Duration) {
			start := time.Now()
			h.wantPoll(PollRequest{WaitOnly: true, Wait: 10 * time.Second}, "")
			h.equal(time.Since(start), want)
		}
		wait(10 * time.Second)
		time.AfterFunc(time.Millisecond, func() { h.publish(1) })
		wait(time.Millisecond)
		wait(0)
		h.wantPoll(PollRequest{MaxRecords: 1, Visibility: 5 * time.Second}, "0/1")
		wait(5 * time.Second)
		h.wantPoll(upTo(1), "0/2")
	})
}

func TestInFlightLimit(t *testing.T) {
	registry := prometheus.NewRegistry()
	run(t, Options{MaxInFlight: 2, Registerer: registry}, 4, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1 1/1")
		h.wantPoll(upTo(9), "")
		families, err := registry.Gather()
		h.ok(err)
		got := map[string]float64{}
		for _, f := range families {
			got[f.GetName()] = f.GetMetric()[0].GetCounter().GetValue() + f.GetMetric()[0].GetGauge().GetValue()
		}
		h.equal(results(got["felix_group_polls_capped_total"], got["felix_group_in_flight"], got["felix_group_lag"]), "[1 2 4]")
		h.equal(results(got["felix_queue_in_flight"], got["felix_queue_lag"]), "[2 4]")
		h.equal(int64(got["felix_queue_oldest_job_age_seconds"]), int64(time.Since(time.UnixMilli(1)).Seconds()))
		time.AfterFunc(time.Millisecond, func() { h.ok(h.Ack(ctx, 1)) })
		h.wantAfter(time.Millisecond, "2/1")
	})
}

func TestFullMemoryStopsOnlyNewDeliveries(t *testing.T) {
	run(t, Options{Memory: budget.New(groupBytes + 2*jobBytes)}, 4, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1 1/1")
		_, err := h.Poll(ctx, PollRequest{Reader: h.reader, MaxRecords: 1})
		h.equal(err, errMemoryFull)
		h.equal(errcode.Of(err), errcode.LimitExceeded)
		h.ok(h.Nack(ctx, 0, 1, 0))
		h.wantPoll(upTo(9), "0/2")
		h.ok(h.Ack(ctx, 0))
		h.wantPoll(upTo(9), "2/1")
	})
}

func TestOneUserCannotUseUpAShardsGroups(t *testing.T) {
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		create := func(user, name string) error {
			return h.commit(ctx, func(m *machine) error {
				_, err := m.ensureGroup(name, user)
				return err
			})
		}
		for i := range int(budget.FairShare(maxGroupsPerShard)) {
			h.ok(create("heavy", strconv.Itoa(i)))
		}
		h.restart()
		h.equal(create("heavy", "more"), errTooManyGroups)
		h.ok(create("light", "more"))
	})
}

func TestCompactedRecordsAreSkipped(t *testing.T) {
	run(t, Options{}, 4, func(ctx context.Context, h *harness) {
		h.reader[1], h.reader[3] = true, true
		h.wantPoll(upTo(9), "0/1 2/1+1")
		h.reader[0] = true
		h.ok(h.Nack(ctx, 0, 1, 0), h.Ack(ctx, 2))
		h.publish(1)
		h.wantPoll(upTo(1), "4/1+1")
		h.equal(h.info().Position, 4)
	})
}

func TestReusedOffsetsAreDelivered(t *testing.T) {
	run(t, Options{}, 4, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(9), "0/1 1/1 2/1 3/1")
		h.ok(h.Ack(ctx, 1), h.DeadLetter(ctx, 2, 0, 0))
		// A power failure removed offsets 1 to 3, and the next epoch wrote other records there.
		h.epochEnds = map[ids.LeaderEpoch]ids.Offset{h.stream.Replica.Epoch(): 1}
		h.stream.Lead()
		h.restart()
		h.wantPoll(upTo(9), "0/2 1/1 2/1 3/1")
		h.equal(h.info().DeadLetters, 0)
	})
}

func TestReclaim(t *testing.T) {
	as := func(principal string, connection uint64, n int) PollRequest {
		return PollRequest{MaxRecords: n, Reclaim: true, Consumer: Consumer{principal, "w", connection, 0}}
	}
	run(t, Options{}, 4, func(_ context.Context, h *harness) {
		h.wantPoll(as("ann", 1, 4), "0/1 1/1 2/1 3/1")
		time.Sleep(time.Second / 2)
		h.wantPoll(as("bob", 2, 4), "")
		h.wantPoll(as("ann", 3, 2), "0/2 1/2")
		h.wantPoll(upTo(9), "")
		h.wantPoll(as("ann", 1, 4), "")
		h.wantPoll(as("ann", 3, 1), "2/2")
		h.wantAfter(time.Second/2, "3/2")
		h.publish(1)
		h.wantPoll(as("ann", 1, 4), "4/1")
		h.wantPoll(as("ann", 3, 4), "")
	})
}

func TestPollStopsAtHighWatermark(t *testing.T) {
	run(t, Options{}, 1, func(_ context.Context, h *harness) {
		h.stream.Pause()
		h.publish(1)
		h.wantPoll(upTo(2), "0/1")
		time.AfterFunc(time.Millisecond, h.stream.Resume)
		h.wantAfter(time.Millisecond, "1/1")
	})
}

func TestPollArgumentsAreCapped(t *testing.T) {
	run(t, Options{MaxInFlight: 2000}, 1001, func(ctx context.Context, h *harness) {
		records, err := h.Poll(ctx, PollRequest{Reader: h.reader, MaxRecords: 1 << 30, Visibility: 99 * time.Hour})
		h.ok(err)
		h.equal(len(records), 1000)
		h.wantPoll(upTo(1), "1000/1")
		h.ok(h.Ack(ctx, 1000))
		time.Sleep(12*time.Hour - time.Second)
		h.wantPoll(upTo(1), "")
		h.wantPoll(PollRequest{MaxRecords: 1, Wait: 2 * time.Second}, "0/2")
	})
}
