package schedule_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/queue/schedule"
)

func (h *harness) control(name string, a schedule.Action) schedule.Controlled {
	h.t.Helper()
	out, err := h.s.Control(h.ctx, h.topic, name, a, "User:bob")
	h.ok(err)
	return out
}

func TestPauseOutlastsSettingAgainAndARestart(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(time.Minute))
		h.advance(time.Minute)
		h.control("a", schedule.Pause)
		h.control("a", schedule.Pause)
		h.put("a", every(time.Minute))
		h.ok(h.tryPut("a", every(time.Minute), "new", ann))
		h.restartAfter(150 * time.Second)
		info := h.get("a")
		h.equal("state", []any{info.Paused, info.Problem, info.UpcomingMs, h.s.Warnings()}, "[true  [] []]")

		h.equal("next tick", h.since(h.control("a", schedule.Resume).TickMs), 4*time.Minute)
		h.equal("paused after one resume", h.get("a").Paused, false)
		h.control("a", schedule.Resume)
		h.advance(30 * time.Second)
		h.wantTicks("a@1m0s a@4m0s=new")
		h.equal("skipped", h.get("a").Skipped, 2)

		h.control("a", schedule.Pause)
		h.put("a", every(time.Second))
		h.advance(time.Hour)
		h.wantTicks("a@1m0s a@4m0s=new")
	})
}

func TestResumeKeepsATickThatIsStillToComeAndWritesAMissedSingleOne(t *testing.T) {
	run(t, func(h *harness) {
		h.put("later", every(72*time.Hour))
		h.put("missed", h.once(time.Second))
		h.control("later", schedule.Pause)
		h.control("missed", schedule.Pause)
		h.advance(48 * time.Hour)
		h.control("later", schedule.Resume)
		h.control("missed", schedule.Resume)
		h.advance(24 * time.Hour)
		h.wantTicks("missed@1s+47h59m59.001s later@72h0m0s")
	})
}

func TestFinishedScheduleDisappearsEvenIfItIsPaused(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", h.once(time.Second))
		h.advance(time.Second)
		h.control("a", schedule.Pause)
		h.advance(24 * time.Hour)
		h.put("a", h.once(time.Second))
		h.advance(time.Second)
		h.equal("schedules", len(h.list()), 0)
		h.wantError(h.tryPut("a", h.once(time.Second), "", ann), errcode.InvalidRequest, "more than a day ago")
		h.wantTicks("a@1s")
	})
}

func TestRunWritesAnAdditionalTick(t *testing.T) {
	runWithTwo(t, func(h, second *harness) {
		h.put("b", every(time.Minute))
		h.advance(time.Minute)
		h.control("b", schedule.Pause)
		h.equal("result", h.control("b", schedule.Run), schedule.Controlled{TickMs: h.at(time.Minute) - 1, Partition: 1, Offset: 1})
		h.control("b", schedule.Resume)
		h.advance(time.Minute)
		second.wantTicks("b@1m0s b@59.999s+1ms b@2m0s")
		h.ok(second.Term().Scan(h.ctx, func(batch []byte) error {
			h.eachRecord(batch, func(r *recordbatch.Record) {
				h.equal("is marked last", bytes.HasSuffix(r.Body(), []byte(schedule.ManualHeader+"\x08true")), r.Offset == 1)
			})
			return nil
		}))

		// A router would repeat the request after this error.
		second.intercept(nil, func([]byte) error { return errcode.New(errcode.NotLeader, "moved") })
		_, err := h.s.Control(h.ctx, h.topic, "b", schedule.Run, "")
		h.wantError(err, errcode.Unacknowledged, "may have been written to partition 1")
	})
}

func TestNeitherRunNorResumeOverridesALostPermission(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(time.Minute))
		h.control("a", schedule.Pause)
		h.deny("ann", true)
		_, err := h.s.Control(h.ctx, h.topic, "a", schedule.Run, "User:bob")
		h.wantError(err, errcode.UnauthorizedTopic, "ann may not write")
		h.control("a", schedule.Resume)
		h.advance(time.Hour)
		h.wantTicks("")
	})
}

func TestControlRejectsUnknownNamesAndActions(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(time.Minute))
		for _, a := range []schedule.Action{schedule.Pause, schedule.Resume, schedule.Run} {
			_, err := h.s.Control(h.ctx, h.topic, "typo", a, "")
			h.wantError(err, errcode.ResourceNotFound, "no such schedule")
		}
		_, err := h.s.Control(h.ctx, h.topic, "a", "stop", "")
		h.wantError(err, errcode.InvalidRequest, "pause, resume or run")
	})
}
