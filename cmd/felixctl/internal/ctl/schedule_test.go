package ctl

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/queuecmd"
	"github.com/felixlog/felix/internal/testutil"
)

func TestScheduleCommands(t *testing.T) {
	s := newServer(t)
	c := s.configFlag()
	run := runner(t, c)
	run(cli.ExitNotFound, "schedule set billing sweep --every 10m", "billing")
	run(cli.ExitOK, "topic create billing")
	run(cli.ExitOK, "schedule ls billing --json", "[]")
	run(cli.ExitOK, "schedule set billing sweep --every 90m --at 2999-01-05T09:00:00.0001+01:00",
		"its next tick is at 2999-01-05T08:00:00.001Z")
	expectRun(t, cli.ExitOK, "\x1b[2J\xff", []string{
		"schedule", "set", "billing", "night\u202ely", "-", "--cron", "30 2 * * *", "--time-zone", "Europe/Berlin", "-H", "a=\x1b", c,
	}, `night\u202ely`)
	run(cli.ExitOK, "schedule get billing night\u202ely", `\x1b[2J\xff`, `a=\x1b`, "cron 30 2 * * * (Europe/Berlin)")
	due := time.Now().Add(-time.Minute).UTC().Format(time.RFC3339)
	run(cli.ExitOK, "schedule set billing renew c17 --at "+due)
	testutil.Eventually(t, "the tick", func() bool {
		return strings.Contains(run(cli.ExitOK, "schedule describe billing renew").out, "done")
	})
	run(cli.ExitOK, "schedule set billing renew c17 --at "+due, "has already been written")
	run(cli.ExitOK, "schedule ls billing", "NEXT TICK", "once at "+due, "every 90min from 2999-", `night\u202ely`)
	rows := decode[[]queuecmd.ScheduleRow](t, run(cli.ExitOK, "schedule ls billing --json"))
	if r := rows[1]; len(rows) != 3 || rows[0].ValueBase64 != "G1sySv8=" || rows[2].EveryMs != 90*60_000 ||
		*r.Value != "c17" || r.NextTick != nil || r.LastTick.Format(time.RFC3339) != due || *r.LastOffset != 0 {
		t.Errorf("got %+v", rows)
	}

	results := decode[[]cli.DeleteResult](t, run(cli.ExitNotFound, "schedule rm billing typo sweep sweep --json", "does not exist"))
	if len(results) != 2 || results[0].Deleted || !results[1].Deleted {
		t.Errorf("got %+v", results)
	}
	run(cli.ExitNotFound, "schedule describe billing sweep", `schedule "sweep" of billing does not exist`)
	run(cli.ExitOK, "schedule rm billing renew", "deleted")
}

func TestInvalidScheduleNamesTheFlag(t *testing.T) {
	s := newServer(t)
	s.CreateStream("billing", 1)
	const cron = "--cron=0 0 * * *"
	for want, cases := range map[string][]string{
		"needs --at, --every or --cron": {"v"},
		"--every must be":               {"--every=0", "--every=999ms", "--every=1000000h", "--every=0s|--at=2999-01-01"},
		"--every":                       {"--every=-1h", "--every=often"},
		"invalid --at":                  {"--at=", "--at=noon", "--at=0001-01-01|--every=1h"},
		"--at is 2001":                  {"--at=2001-01-01"},
		"--cron cannot be combined":     {cron + "|--every=1h", cron + "|--at=2999-01-01"},
		"--cron is empty":               {"--cron="},
		`--cron "every_ms" is invalid`:  {"--cron=every_ms"},
		"never matches":                 {"--cron=0 0 30 2 *"},
		"set --every":                   {"--cron=@every 1h"},
		"set --time-zone":               {"--cron=TZ=UTC 0 0 * * *"},
		`--time-zone "Mars" is unknown`: {cron + "|--time-zone=Mars"},
		"--time-zone is empty":          {cron + "|--time-zone="},
		"--time-zone applies only":      {"--at=2999-01-01|--time-zone=UTC"},
		"--header":                      {cron + "|--header=x", cron + "|--header=felix-tick=1"},
		"unexpected argument":           {cron + "|a|b"},
	} {
		for _, args := range cases {
			expectRun(t, cli.ExitUsage, "",
				append([]string{"schedule", "set", "billing", "s", s.configFlag()}, strings.Split(args, "|")...), want)
		}
	}
	set := []string{"schedule", "set", "billing", "s", "-", cron, s.configFlag()}
	expectRun(t, cli.ExitRejected, strings.Repeat("x", 16<<10+1), set, "16 KiB")
	runner(t, s.configFlag())(cli.ExitOK, "schedule ls billing --json", "[]")
	expectRun(t, cli.ExitOK, strings.Repeat("x", 16<<10), set)
}

func TestScheduleListReadsEveryPage(t *testing.T) {
	s := newServer(t)
	stream := s.CreateStream("billing", 1)
	c, err := client.Connect(t.Context(), s.ClientConfig())
	testutil.Must(t, err)
	defer c.Close()
	const count = 70 // a page holds about 30 of this size
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() {
			schedule := client.Schedule{Name: fmt.Sprint(i), Every: time.Hour, Value: make([]byte, 16<<10)}
			if _, err := c.SetSchedule(t.Context(), stream, schedule); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got := strings.Count(runner(t, s.configFlag())(cli.ExitOK, "schedule ls billing").out, "every 1h"); got != count {
		t.Errorf("got %d rows, want %d", got, count)
	}
}

func TestDeletionsNameTheSchedulesThatTheyLose(t *testing.T) {
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create billing --partitions 2")
	run(cli.ExitOK, "schedule set billing a --every 365d")
	run(cli.ExitOK, "schedule set billing b --every 365d")
	run(cli.ExitUsage, "topic delete billing", "(0 records), and its 2 schedules with a next tick")

	user := strings.TrimPrefix(decode[queuecmd.ScheduleRow](t, run(cli.ExitOK, "schedule get billing a --json")).Author, "user:")
	run(cli.ExitOK, "usage release default "+user+" --yes", "kept: has a next tick", "billing/a, billing/b")
	run(cli.ExitUsage, "usage release default "+user+" --force", "2 schedules (billing/a, billing/b)")
	run(cli.ExitOK, "topic delete billing --yes")
}

func TestScheduleEncodesItsValueWithASchema(t *testing.T) {
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitOK, "schema register orders-value "+schemaFile(t, "s.avsc", itemSchema))
	run(cli.ExitOK, "topic create orders -c confluent.value.schema.validation=true")
	set := "schedule set orders once --at " + time.Now().UTC().Format(time.RFC3339)
	run(cli.ExitRejected, set+` {"n":1}`, "the value has no schema ID")
	run(cli.ExitUsage, set+" --schema orders-value", "cannot encode")
	run(cli.ExitUsage, set+` {"n":"x"} --schema orders-value`, "cannot encode")
	run(cli.ExitRejected, set+` {"n":1}`+strings.Repeat("x", 16<<10)+" --schema orders-value", "16 KiB")
	run(cli.ExitOK, set+` {"n":1} --schema orders-value`)
	run(cli.ExitOK, "consume orders --count 1", `{"n":1}`)
	run(cli.ExitOK, "schedule describe orders once", `{"n":1}`)
	run(cli.ExitOK, "schedule ls --json", `{\"n\":1}`)
}

func TestScheduleIsPausedRunAndResumed(t *testing.T) {
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitOK, "topic create billing --partitions 1")
	run(cli.ExitOK, "topic create mail")
	const set = "schedule set billing sweep --key c17 --every 1h --at 2999-01-01"
	run(cli.ExitOK, set, "2999-01-01T00:00:00Z, then 2999-01-01T01:00:00Z, then 2999-01-01T02:00:00Z")
	run(cli.ExitOK, "schedule set mail digest --every 1d")
	run(cli.ExitOK, "schedule pause billing sweep")
	run(cli.ExitOK, set, "stays paused")
	run(cli.ExitOK, "schedule ls", "TOPIC", "billing", "paused", "mail", "digest")
	run(cli.ExitOK, "schedule run billing sweep", "at 0:0")
	run(cli.ExitOK, "consume billing --count 1 -o json", `"key":"c17"`, "felix-schedule")
	run(cli.ExitOK, "schedule resume billing sweep", "2999-01-01T00:00:00Z")
	run(cli.ExitNotFound, "schedule pause billing typo", "does not exist")
	run(cli.ExitUsage, set+" --key=", "--key is empty")
}

func TestScheduleThatValidationBlocksIsNoRejectedWrite(t *testing.T) {
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create orders")
	run(cli.ExitOK, "schedule set orders sweep text --every 1s")
	run(cli.ExitOK, "topic config orders --set confluent.value.schema.validation=true")
	testutil.Eventually(t, "the problem", func() bool {
		return strings.Contains(run(cli.ExitOK, "schedule ls orders").out, "no schema ID")
	})
	if body := s.CallAPI("GET", "/v1/tenants/default/namespaces/default/streams/orders/schema-rejections", nil); !strings.Contains(string(body), `"count":0`) {
		t.Errorf("got the rejections %s", body)
	}
}

func TestRemovingAUserListsAndPausesItsSchedules(t *testing.T) {
	s := newServer(t)
	run, secret := runner(t, s.configFlag()), filepath.Join(t.TempDir(), "secret")
	run(cli.ExitOK, "topic create billing")
	run(cli.ExitOK, "user create shop --producer billing --secret-out "+secret)
	run(cli.ExitOK, "schedule set billing sweep --every 1h --user shop --secret-file "+secret)
	run(cli.ExitOK, "schedule set billing other --every 1h")
	run(cli.ExitOK, "user rm shop --yes", "paused 1 schedule (billing/sweep)")
	run(cli.ExitOK, "schedule describe billing sweep", "paused, because its author user:shop was deleted")
	run(cli.ExitOK, "schedule set billing sweep --every 1h")
	if out := run(cli.ExitOK, "schedule ls billing --json").out; strings.Contains(out, "problem") {
		t.Errorf("after the takeover: %s", out)
	}
}
