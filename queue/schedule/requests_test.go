package schedule_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

func TestUnchangedTimingKeepsTheNextTick(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(time.Minute))
		h.advance(50 * time.Second)
		h.ok(h.tryPut("a", every(time.Minute), "new", ann))
		h.advance(20 * time.Second)
		h.put("a", every(30*time.Second))
		h.advance(30 * time.Second)
		h.wantTicks("a@1m0s=new a@1m40s")
	})
}

func TestSpellingOfACronExpressionIsNoNewTiming(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", schedule.Timing{Cron: "* * * * *"})
		h.deny("ann", true)
		h.advance(90 * time.Second)
		h.put("a", schedule.Timing{Cron: " *  * * *\t* ", TimeZone: "UTC", AtMs: 5})
		h.equal("next tick", h.since(h.get("a").NextMs), time.Minute)
	})
}

func TestRepeatedRequestNeverRunsASingleTickAgain(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", h.once(time.Second))
		for range 4 {
			h.advance(6 * time.Hour)
			h.restartAfter(0)
			h.put("a", h.once(time.Second))
		}
		h.advance(time.Second)
		h.put("a", h.once(time.Second))
		h.equal("next tick", h.get("a").NextMs, 0)
		h.advance(time.Millisecond)
		h.equal("schedules", len(h.list()), 0)
		h.wantError(h.tryPut("a", h.once(time.Second), "", ann), errcode.InvalidRequest, "at is 2000-01-01T00:00:01Z")
		h.wantTicks("a@1s")

		h.put("recent", h.once(time.Hour))
		h.advance(time.Second)
		h.equal("ticks", h.dueTicks(), "[a@1s recent@1h0m0s]")
	})
}

// holdTicks keeps each publish in flight until release is called.
func (h *harness) holdTicks() (release func()) {
	released := make(chan struct{})
	h.intercept(func([]byte) error {
		<-released
		return nil
	}, nil)
	return func() { close(released) }
}

func TestChangeWaitsForTheTickInProgress(t *testing.T) {
	for name, change := range map[string]func(context.Context, *harness) error{
		"put": func(ctx context.Context, h *harness) error {
			_, err := h.s.Put(ctx, h.topic, &schedule.Definition{Name: "a", Timing: every(time.Hour)}, ann)
			return err
		},
		"delete": func(ctx context.Context, h *harness) error {
			_, err := h.s.Delete(ctx, h.topic, "a")
			return err
		},
	} {
		for cause, hold := range map[string]func(*harness) (release func()){
			"in flight": (*harness).holdTicks,
			"uncommitted": func(h *harness) func() {
				h.stream.Pause()
				h.intercept(nil, timeOut)
				return h.stream.Resume
			},
		} {
			t.Run(name+" "+cause, func(t *testing.T) {
				run(t, func(h *harness) {
					h.put("a", every(time.Minute))
					release := hold(h)
					h.advance(time.Minute)
					ctx, cancel := context.WithTimeout(h.ctx, time.Second)
					defer cancel()
					h.wantError(change(ctx, h), errcode.NotReady, "nothing was changed")
					time.AfterFunc(time.Second, release)
					h.ok(change(h.ctx, h))
					h.equal("ticks at the response", h.dueTicks(), "[a@1m0s]")
					h.advance(10 * time.Minute)
					h.equal("later ticks", h.dueTicks(), "[a@1m0s]")
				})
			})
		}
	}
}

func TestTickInProgressDelaysNoOtherRequest(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(time.Minute))
		defer h.holdTicks()()
		h.advance(time.Minute)
		h.put("b", every(time.Minute))
		h.equal("schedules", len(h.list()), 2)
	})
}

func TestConcurrentRequestsLoseAndRepeatNoTick(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(time.Second))
		h.intercept(func([]byte) error {
			time.Sleep(300 * time.Millisecond)
			return nil
		}, nil)
		var clients sync.WaitGroup
		for client := range 8 {
			clients.Go(func() {
				for time.Since(h.began) < 59*time.Second {
					if err := h.tryPut("a", every(time.Second), fmt.Sprint(client), ann); err != nil {
						t.Error(err)
					}
					time.Sleep(time.Duration(1+client) * 50 * time.Millisecond)
				}
			})
		}
		h.advance(60*time.Second + 500*time.Millisecond)
		clients.Wait()
		ticks := h.ticks()
		h.equal("ticks", len(ticks), 60)
		for i, tick := range ticks {
			if want := fmt.Sprint("a@", time.Duration(i+1)*time.Second, "+"); !strings.HasPrefix(tick, want) {
				t.Fatalf("got %s, want %s", tick, want)
			}
		}
	})
}

func TestInvalidDefinitionNamesItsFieldAndChangesNothing(t *testing.T) {
	type timing = schedule.Timing
	run(t, func(h *harness) {
		h.put("a", every(time.Hour))
		before := h.snapshot()
		for _, c := range []struct {
			timing
			want string
		}{
			{timing{}, "needs at, every_ms or cron"},
			{timing{EveryMs: 999}, "every_ms must"},
			{timing{EveryMs: -1000}, "every_ms must"},
			{timing{EveryMs: schedule.MaxEveryMs + 1}, "every_ms must"},
			{timing{HasAt: true, AtMs: -1, EveryMs: 1000}, "at must"},
			{timing{HasAt: true, AtMs: 1 << 48}, "at must"},
			{timing{HasAt: true}, "at is 1970"},
			{timing{Cron: "* * * * *", EveryMs: 1000}, "cron cannot"},
			{timing{Cron: "* * * * *", HasAt: true}, "cron cannot"},
			{timing{EveryMs: 1000, TimeZone: "UTC"}, "time_zone applies"},
			{timing{Cron: "* * * *"}, "five fields"},
			{timing{Cron: "0 * * * * *"}, "five fields"},
			{timing{Cron: "60 * * * *"}, `cron "60 * * * *" has the invalid minute`},
			{timing{Cron: "*/90 * * * *"}, "invalid minute"},
			{timing{Cron: "@every 1m"}, "set every_ms"},
			{timing{Cron: "@triggered"}, "is invalid"},
			{timing{Cron: "CRON_TZ=Asia/Tokyo * * * * *"}, "set time_zone"},
			{timing{Cron: "\x1b[2J * * * *"}, "cron must have"},
			{timing{Cron: strings.Repeat("1,", 300) + "1 * * * *"}, "cron must have"},
			{timing{Cron: "0 0 30 2 *"}, `cron "0 0 30 2 *" never matches`},
			{timing{Cron: "0 0 31 4,6 *", TimeZone: "Europe/Berlin"}, "never matches"},
			{timing{Cron: "* * * * *", TimeZone: "Mars/Olympus"}, `time_zone "Mars/Olympus" is unknown`},
			{timing{Cron: "* * * * *", TimeZone: "Local"}, "time_zone"},
			{timing{Cron: "* * * * *", TimeZone: "localtime"}, "time_zone"},
			{timing{Cron: "* * * * *", TimeZone: "Europe//Berlin"}, "time_zone"},
			{timing{Cron: "* * * * *", TimeZone: "Europe"}, "time_zone"},
		} {
			h.wantError(h.tryPut("a", c.timing, "", ann), errcode.InvalidRequest, c.want)
		}
		for _, name := range []string{"", strings.Repeat("n", 256), "\xff", "a\nb"} {
			h.wantError(h.tryPut(name, every(time.Hour), "", ann), errcode.InvalidRequest, "name")
		}
		withHeaders := func(count int, key string, valueBytes int) error {
			d := &schedule.Definition{Name: "a", Timing: every(time.Hour)}
			for range count {
				d.Headers = append(d.Headers, recordbatch.RecordHeader{Key: []byte(key), Value: make([]byte, valueBytes)})
			}
			_, err := h.s.Put(h.ctx, h.topic, d, ann)
			return err
		}
		for _, key := range []string{schedule.TickHeader, recordbatch.DeliverAtHeader, recordbatch.CommitHeader, "\xff"} {
			h.wantError(withHeaders(1, key, 0), errcode.InvalidRequest, "headers must")
		}
		h.wantError(withHeaders(101, "h", 0), errcode.InvalidRequest, "headers must")
		h.wantError(withHeaders(1, "h", 16<<10), errcode.BatchTooLarge, "value and headers")
		h.changeTopic(func(t *metadata.Topic) { t.Config.MaxMessageBytes = 1000 })
		h.wantError(withHeaders(1, "h", 1000), errcode.BatchTooLarge, "max.message.bytes")
		h.changeTopic(func(t *metadata.Topic) { t.Durable = false })
		h.wantError(withHeaders(0, "", 0), errcode.InvalidRequest, "only in memory")
		h.changeTopic(func(t *metadata.Topic) { t.Internal = true })
		h.wantError(withHeaders(0, "", 0), errcode.InvalidRequest, "cannot have schedules")
		h.changeTopic(func(*metadata.Topic) {})
		h.equal("state", h.snapshot(), before)

		h.ok(withHeaders(1, "h", 16<<10-1))
		h.ok(withHeaders(100, "h", 0))
		h.put(strings.Repeat("n", 255), every(time.Second))
	})
}

func TestLargestTickIsFoundByASearch(t *testing.T) {
	run(t, func(h *harness) {
		d := &schedule.Definition{Name: strings.Repeat("n", 255), Timing: h.once(time.Second)}
		for range schedule.MaxHeaders {
			d.Headers = append(d.Headers, recordbatch.RecordHeader{Key: make([]byte, 80), Value: make([]byte, 83)})
		}
		_, err := h.s.Put(h.ctx, h.topic, d, ann)
		h.ok(err)
		h.intercept(nil, timeOut)
		h.advance(time.Minute)
		h.equal("ticks", len(h.ticks()), 1)
	})
}

func TestListIsPagedByCountAndSize(t *testing.T) {
	run(t, func(h *harness) {
		for i := range 40 {
			h.ok(h.tryPut(fmt.Sprintf("%02d", i), every(time.Hour), strings.Repeat("v", 16<<10), ann))
		}
		page := func(from string, limit int) string {
			list, next, err := h.s.List(h.ctx, h.topic, from, limit)
			h.ok(err)
			return fmt.Sprint(list[0].Definition.Name, " ", len(list), " ", next)
		}
		h.equal("pages", []string{page("", 2), page("01x", 1000), page("38", 2)}, "[00 2 02 02 31 33 38 2 ]")
		for _, name := range []string{"0", "last"} {
			if _, err := h.s.Get(h.ctx, h.topic, name); !errors.Is(err, schedule.ErrNotFound) {
				t.Errorf("got %v for %s", err, name)
			}
		}
		for _, want := range []bool{true, false} {
			existed, err := h.s.Delete(h.ctx, h.topic, "07")
			h.equal("deletion", []any{existed, err}, []any{want, nil})
		}
	})
}

func TestFullAccountRejectsOnlyGrowth(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", every(time.Minute))
		for _, user := range []string{"ann", "bob"} {
			account := h.memory.For(budget.Owner{Tenant: "acme", User: user})
			taken := account.Available()
			account.Charge(taken)
			defer account.Release(taken)
		}
		h.wantError(h.tryPut("b", every(time.Minute), "", ann), errcode.LimitExceeded, "queues memory")
		h.wantError(h.tryPut("a", every(time.Minute), "larger", ann), errcode.LimitExceeded, "queues memory")
		h.wantError(h.tryPut("a", every(time.Minute), "", schedule.Author{User: "bob"}), errcode.LimitExceeded, "memory")
		h.put("a", every(time.Second))
		h.advance(time.Second)
		h.wantTicks("a@1s")
	})
}

func TestTopicHasALimitOfSchedules(t *testing.T) {
	testutil.Slow(t)
	run(t, func(h *harness) {
		for i := range schedule.MaxPerTopic {
			h.put(fmt.Sprint(i), every(time.Hour))
		}
		h.wantError(h.tryPut("more", every(time.Hour), "", ann), errcode.LimitExceeded, "100000 schedules")
		h.put("0", every(time.Minute))
	})
}

func TestReleaseDeletesOnlyTheOwnersSchedules(t *testing.T) {
	run(t, func(h *harness) {
		h.put("done", h.once(0))
		h.put("running", every(time.Minute))
		h.ok(h.tryPut("bobs", every(time.Hour), "", schedule.Author{User: "bob"}))
		h.advance(time.Second)
		release := func(force, dryRun bool) (reported []string) {
			h.ok(h.queues.ReleaseSchedules(h.ctx, h.topic.Shard(0), &budget.Release{
				Owner: budget.Owner{Tenant: "acme", User: "ann"}, Force: force, DryRun: dryRun,
				Report: func(name, kept string) { reported = append(reported, name+":"+kept) },
			}))
			return reported
		}
		count := func() string {
			n, err := h.s.Count(h.ctx, h.topic)
			h.ok(err)
			return fmt.Sprint(n, " of ", len(h.list()))
		}
		h.equal("dry run", []any{release(true, true), count()}, "[[billing/done: billing/running:] 2 of 3]")
		h.equal("release", []any{release(false, false), count()}, "[[billing/done: billing/running:has a next tick] 2 of 2]")
		releaseTick := h.holdTicks()
		h.advance(time.Minute)
		release(true, false)
		releaseTick()
		h.advance(10 * time.Minute)
		h.equal("forced during a tick", []any{count(), h.dueTicks()}, "[1 of 1 [done@0s running@1m0s]]")
	})
}

func TestSingleTickThatIsLongOverdueCanBeTakenOver(t *testing.T) {
	run(t, func(h *harness) {
		h.put("a", h.once(time.Second))
		h.deny("ann", true)
		h.restartAfter(3 * day)
		h.ok(h.tryPut("a", h.once(time.Second), "", schedule.Author{Principal: "User:bob"}))
		h.advance(time.Second)
		h.equal("ticks", h.dueTicks(), "[a@1s]")
	})
}
