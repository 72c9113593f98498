package schedule_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

const day = 24 * time.Hour

func TestEachKindOfScheduleTicksOnTime(t *testing.T) {
	run(t, func(h *harness) {
		h.advance(time.Second)
		h.put("once", h.once(70*time.Second))
		h.put("created", every(50*time.Second))
		h.put("aligned", schedule.Timing{HasAt: true, AtMs: h.at(-400 * day), EveryMs: 45_000})
		h.put("later", schedule.Timing{HasAt: true, AtMs: h.at(110 * time.Second), EveryMs: 9000})
		h.put("cron", schedule.Timing{Cron: "* * * * *"})
		h.advance(2*time.Minute - time.Second)
		h.wantTicks("aligned@45s created@51s cron@1m0s once@1m10s aligned@1m30s created@1m41s later@1m50s later@1m59s cron@2m0s")
		info := h.get("created")
		h.equal("progress", []any{h.since(info.LastMs), h.since(info.NextMs), info.LastOffset, info.Skipped, info.Author},
			"[1m41s 2m31s 5 0 User:ann]")
	})
}

func TestLateScheduleWritesOneTickAndCountsTheOthers(t *testing.T) {
	run(t, func(h *harness) {
		h.put("every", every(time.Minute))
		h.advance(time.Minute)
		h.restartAfter(5*time.Minute + time.Second)
		h.advance(time.Minute)
		h.wantTicks("every@1m0s every@2m0s+4m1s every@7m0s")
		h.equal("skipped", h.get("every").Skipped, 4)
		h.restartAfter(2 * time.Minute)
		h.equal("skipped", h.get("every").Skipped, 5)
	})
}

func TestWaitingSchedulesWriteNothing(t *testing.T) {
	run(t, func(h *harness) {
		h.put("yearly", h.once(365*day))
		batches := h.state.Batches()
		h.advance(time.Hour)
		h.put("yearly", h.once(365*day))
		h.restartAfter(0)
		h.equal("state batches", h.state.Batches(), batches)
	})
}

func TestRejectedTickStaysDueAndIsReported(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(10*time.Second))
		h.put("b", h.once(11*time.Second))
		var attempts atomic.Int64
		h.intercept(func([]byte) error {
			attempts.Add(1)
			return errcode.New(errcode.Overloaded, "the quota is used up")
		}, nil)
		h.advance(35 * time.Second)
		h.equal("problem", h.get("b").Problem, "the quota is used up")
		h.equal("warnings", h.s.Warnings(),
			`[2 schedules on billing of tenant acme cannot write; see felixctl schedule ls: "a": the quota is used up]`)
		if n := attempts.Load(); n < 16 || n > 30 {
			t.Errorf("got %d attempts in 25 seconds", n)
		}
		h.intercept(nil, nil)
		h.advance(3 * time.Second)
		h.equal("ticks", len(h.ticks()), 2)
		h.equal("afterwards", []any{h.get("a").Skipped, h.get("a").Problem, h.s.Warnings()}, "[2  []]")
	})
}

func TestChangeOfLeaderIsNoProblemOfASchedule(t *testing.T) {
	for _, kind := range []errcode.Kind{errcode.NotLeader, errcode.NoLeader, errcode.LeadershipLost} {
		run(t, func(h *harness) {
			h.put("a", every(time.Second))
			h.intercept(func([]byte) error { return errcode.New(kind, "moving") }, nil)
			h.advance(time.Second)
			h.equal("warnings", h.s.Warnings(), "[]")
		})
	}
}

func TestTickThatTheTopicRejectsBlocksNoOther(t *testing.T) {
	for _, rejection := range []error{
		&errcode.RecordError{Code: errcode.InvalidRecord, Index: 1, Text: "the value has no schema ID"},
		recordbatch.ErrTooLarge,
	} {
		run(t, func(h *harness) {
			h.put("a", every(time.Minute))
			h.ok(h.tryPut("bad", every(time.Minute), "poison", ann))
			h.put("c", every(time.Minute))
			h.intercept(func(batch []byte) error {
				if bytes.Contains(batch, []byte("poison")) {
					return rejection
				}
				return nil
			}, nil)
			h.advance(time.Minute)
			h.equal("warnings while the cause is unknown", h.s.Warnings(), "[]")
			h.advance(time.Minute)
			h.equal("ticks", slices.Sorted(slices.Values(h.ticks())), "[a@1m0s+100ms a@2m0s c@1m0s+100ms c@2m0s]")
			h.equal("batches", h.stream.Batches(), 3)
			if problem := h.get("bad").Problem; problem != "the value has no schema ID" && !strings.Contains(problem, "max.message.bytes") {
				t.Errorf("got the problem %q", problem)
			}
			h.ok(h.tryPut("bad", every(time.Minute), "good", ann))
			h.advance(time.Millisecond)
			h.equal("the repaired tick", h.ticks()[4:], "[bad@1m0s+1m0.001s=good]")
		})
	}
}

func TestSchedulePausesWhileItsAuthorMayNotWrite(t *testing.T) {
	run(t, func(h *harness) {
		h.put("anns", every(time.Minute))
		h.put("taken", every(time.Minute))
		h.ok(h.tryPut("bobs", h.once(time.Minute), "", bob))
		h.ok(h.tryPut("unchecked", h.once(61*time.Second), "", schedule.Author{Principal: "User:ann", User: "ann"}))
		h.put("done", h.once(0))
		h.advance(time.Millisecond)
		h.deny("ann", true)
		h.deny("", true)
		const warning = "on billing of tenant acme cannot write; see felixctl schedule ls: ann may not write"
		h.wantWarnings("2 schedules "+warning, "1 schedule on billing of tenant acme will tick without an author")
		h.advance(90 * time.Second)
		h.wantTicks("done@0s+1ms bobs@1m0s unchecked@1m1s")
		batches := h.state.Batches()
		h.advance(10 * time.Second)
		h.equal("state batches during the pause", h.state.Batches(), batches)
		h.equal("problems", []string{h.get("anns").Problem, h.get("bobs").Problem, h.get("done").Problem}, "[ann may not write  ]")

		h.ok(h.tryPut("taken", every(time.Minute), "", bob))
		h.advance(time.Second)
		h.wantWarnings("1 schedule " + warning)
		h.equal("ticks", len(h.ticks()), 4)
		h.deny("ann", false)
		h.advance(3 * time.Second)
		h.equal("afterwards", []any{len(h.ticks()), h.s.Warnings()}, "[5 []]")
	})
}

func TestManyTicksShareBatchesWithinTheTopicsLimit(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, limit := range []int{1 << 20, 2000} {
		run(t, func(h *harness) {
			const count = 5000 // more than one step
			h.changeTopic(func(t *metadata.Topic) { t.Config.MaxMessageBytes = int32(limit) })
			for i := range count {
				h.put(fmt.Sprint(i), h.once(time.Minute))
			}
			h.intercept(func(batch []byte) error {
				if len(batch) > min(limit, 33<<10) {
					t.Errorf("got a batch of %d bytes", len(batch))
				}
				return nil
			}, nil)
			h.advance(time.Minute)
			ticks := slices.Sorted(slices.Values(h.ticks()))
			h.equal("ticks", []int{len(ticks), len(slices.Compact(ticks))}, []int{count, count})
			if batches := h.stream.Batches(); batches > count/20 {
				t.Errorf("got %d batches", batches)
			}
			h.advance(day + time.Second)
			h.equal("schedules a day later", len(h.list()), 0)
		})
	}
}

func TestNoTickPrecedesTheCommitOfItsMark(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", h.once(time.Second))
		h.state.Pause()
		h.advance(time.Minute)
		h.wantTicks("")
		h.state.Resume()
		h.advance(5 * time.Second)
		h.equal("ticks", len(h.ticks()), 1)
	})
}

func TestDeletedScheduleHasNoProblem(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(time.Second))
		h.intercept(timeOut, nil)
		h.advance(time.Second)
		_, err := h.s.Delete(h.ctx, h.topic, "a")
		h.equal("deletion", []any{err, h.s.Warnings()}, "[<nil> []]")
	})
}

func TestTickOfADiscardedTableIsNotStoredInItsSuccessor(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(time.Minute))
		release := make(chan struct{})
		h.intercept(nil, func([]byte) error {
			<-release
			return nil
		})
		h.advance(time.Minute)
		waiting := make(chan error)
		go func() { waiting <- h.tryPut("a", every(time.Hour), "", ann) }()
		h.advance(time.Second)
		h.state.FailAppends(errcode.New(errcode.Overloaded, "full"))
		h.wantError(h.tryPut("b", every(time.Hour), "", ann), errcode.Overloaded, "")
		h.state.FailAppends(nil)
		h.advance(time.Second)
		close(release) // the successor's search waits for the tick
		<-waiting
		h.put("a", every(time.Hour))
		batches := h.state.Batches()
		h.advance(time.Minute)
		h.equal("state batches", h.state.Batches(), batches)
		h.equal("next tick", h.since(h.get("a").NextMs) > time.Hour, true)
		h.wantTicks("a@1m0s")
	})
}

func TestSchedulesShareAQuotaWithoutStarving(t *testing.T) {
	run(t, func(h *harness) {
		h.changeTopic(func(t *metadata.Topic) { t.Config.MaxMessageBytes = 200 }) // two ticks in a batch
		h.put("old", h.once(time.Second))
		for i := range 2 {
			h.advance(300 * time.Millisecond)
			h.put(fmt.Sprint(i), every(time.Second))
		}
		// The quota is used up for ten seconds, and then admits one batch in each second.
		var mu sync.Mutex
		refilled := h.began.Add(10 * time.Second)
		h.intercept(func(batch []byte) error {
			if !bytes.Contains(batch, []byte("old")) {
				time.Sleep(time.Microsecond) // the batches of a step race for the quota
			}
			mu.Lock()
			defer mu.Unlock()
			if wait := time.Until(refilled); wait > 0 {
				return &errcode.OverloadError{Reason: errcode.TenantQuota, RetryAfter: wait}
			}
			refilled = time.Now().Add(time.Second)
			return nil
		}, nil)
		h.advance(5 * time.Second)
		if problem := h.get("old").Problem; !strings.Contains(problem, "felixctl quota set") {
			t.Errorf("got the problem %q", problem)
		}
		h.advance(4500 * time.Millisecond)
		h.equal("ticks", h.dueTicks(), "[0@1.3s old@1s]")
		h.advance(time.Second)
		h.equal("the next to tick", h.since(h.get("1").LastMs), 1600*time.Millisecond)
	})
}
