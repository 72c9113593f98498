package schedule

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

func mustCompile(t *testing.T, expression, zone string) calendar {
	t.Helper()
	series, err := Timing{Cron: expression, TimeZone: zone}.normalized().compile()
	if err != nil {
		t.Fatal(err)
	}
	return series.(calendar)
}

func TestCronFollowsChangesOfTheClocks(t *testing.T) {
	const berlin, lordHowe, santiago = "Europe/Berlin", "Australia/Lord_Howe", "America/Santiago"
	for _, c := range []struct{ name, zone, cron, from, want string }{
		{"a skipped time runs at the end of the gap", berlin, "30 2 * * *", "2027-03-27T12:00+01", "03-28T03:00+0200 03-29T02:30+0200"},
		{"the times in a gap run once", berlin, "0,30 2,3 * * *", "2027-03-28T00:00+01", "03-28T03:00+0200 03-28T03:30+0200 03-29T02:00+0200"},
		{"a repeated time runs once", berlin, "0,30 2 * * *", "2027-10-31T00:00+02", "10-31T02:00+0200 10-31T02:30+0200 11-01T02:00+0100"},
		{"a start in the repeated hour", berlin, "30 2 * * *", "2027-10-31T02:10+01", "11-01T02:30+0100"},
		{"the end of the repeated hour", berlin, "0 3 * * *", "2027-10-31T00:00+02", "10-31T03:00+0100 11-01T03:00+0100"},
		{"every hour in spring", berlin, "30 * * * *", "2027-03-28T01:00+01", "03-28T01:30+0100 03-28T03:30+0200"},
		{"every hour in autumn", berlin, "30 * * * *", "2027-10-31T02:00+02", "10-31T02:30+0200 10-31T02:30+0100 10-31T03:30+0100"},

		{"a gap of half an hour", lordHowe, "15 2 * * *", "2027-10-02T12:00+1030", "10-03T02:30+1100 10-04T02:15+1100"},
		{"a time after that gap", lordHowe, "45 2 * * *", "2027-10-02T12:00+1030", "10-03T02:45+1100 10-04T02:45+1100"},
		{"a repeated half hour", lordHowe, "45 1 * * *", "2027-04-03T12:00+11", "04-04T01:45+1100 04-05T01:45+1030"},
		{"every hour in that half hour", lordHowe, "*/15 * * * *", "2027-04-04T01:30+11", "04-04T01:45+1100 04-04T01:30+1030 04-04T01:45+1030 04-04T02:00+1030"},
		{"every hour in that gap", lordHowe, "*/15 * * * *", "2027-10-03T01:30+1030", "10-03T01:45+1030 10-03T02:30+1100 10-03T02:45+1100"},

		{"a day without midnight", santiago, "0 0 * * *", "2027-09-04T12:00-04", "09-05T01:00-0300 09-06T00:00-0300"},
		{"that day of the week", santiago, "30 0 * * SUN", "2027-09-01T12:00-04", "09-05T01:00-0300 09-12T00:30-0300"},
		{"a repeated end of the day", santiago, "30 23 * * *", "2027-04-03T12:00-03", "04-03T23:30-0300 04-04T23:30-0400"},
		{"the midnight after it", santiago, "0 0 * * *", "2027-04-03T12:00-03", "04-04T00:00-0400 04-05T00:00-0400"},

		{"the end of a leap year", berlin, "0 12 * * *", "2040-12-30T13:00+01", "12-31T12:00+0100 01-01T12:00+0100"},
		{"either field for the day", "", "0 0 13 * FRI", "2027-01-09T00:00+00", "01-13T00:00+0000 01-15T00:00+0000"},
		{"both if one starts with a star", "", "0 0 */2 * FRI", "2027-01-02T00:00+00", "01-15T00:00+0000 01-29T00:00+0000"},
		{"the last day", "", "0 0 L * *", "2028-02-01T00:00+00", "02-29T00:00+0000 03-31T00:00+0000"},
		{"eight years without February 29", berlin, "0 0 29 2 *", "2096-03-01T00:00+01", "02-29T00:00+0100"},
		{"Sunday as 7", "", "0 0 * * 7", "2027-01-08T00:00+00", "01-10T00:00+0000"},
	} {
		t.Run(c.name, func(t *testing.T) {
			cal := mustCompile(t, c.cron, c.zone)
			from, err := time.Parse("2006-01-02T15:04-0700", (c.from + "00")[:21])
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for ms := cal.first(from.UnixMilli()); len(got) < len(strings.Fields(c.want)); ms, _ = cal.after(ms, ms) {
				got = append(got, time.UnixMilli(ms).In(cal.zone).Format("01-02T15:04-0700"))
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestSkippedTimesAreThoseThatWouldHaveTicked(t *testing.T) {
	testutil.SlowWithRace(t)
	random := rand.New(rand.NewPCG(1, 2))
	for zone, changes := range map[string][]string{
		"Europe/Berlin": {"2027-03-28", "2027-10-31", "2040-12-31"}, "Australia/Lord_Howe": {"2027-04-03", "2027-10-02"},
		"America/Santiago": {"2027-04-04", "2027-09-05"}, "America/Nuuk": {"2027-03-28"}, "Pacific/Apia": {"2011-12-30"},
		"UTC": {"2028-02-29"},
	} {
		for _, expression := range []string{"*/7 * * * *", "* 0-3,23 * * *", "30 2 * * *", "0,59 0,23 * * SAT", "15 * * * SUN"} {
			cal := mustCompile(t, expression, zone)
			for range 20 {
				change, _ := time.Parse(time.DateOnly, changes[random.IntN(len(changes))])
				dueMs := cal.first(change.UnixMilli() - 2*dayMs + random.Int64N(3*dayMs))
				nowMs := dueMs + random.Int64N(3*dayMs)/30_000*30_000
				wantNext, wantSkipped := cal.first(dueMs), int64(0)
				for ; wantNext <= nowMs; wantNext = cal.first(wantNext) {
					wantSkipped++
				}
				if next, skipped := cal.after(dueMs, nowMs); next != wantNext || skipped != wantSkipped {
					t.Errorf("%s in %s from %d to %d: got %d and %d, want %d and %d",
						expression, zone, dueMs, nowMs, next, skipped, wantNext, wantSkipped)
				}
			}
		}
	}
}

func FuzzCron(f *testing.F) {
	for _, expression := range []string{"* * * * *", "30 2 L * *", "0 0 15W 2 FRI#3", "@daily", "5-1/2 22-2 * NOV-FEB 7"} {
		f.Add(expression, "Australia/Lord_Howe", uint32(1_800_000_000))
	}
	f.Fuzz(func(t *testing.T, expression, zone string, unix uint32) {
		series, err := Timing{Cron: expression, TimeZone: zone}.normalized().compile()
		if err != nil {
			return
		}
		nowMs := 1000 * int64(unix)
		firstMs := series.first(nowMs)
		if firstMs == 0 {
			return
		}
		nextMs, skipped := series.after(firstMs, firstMs+dayMs)
		if firstMs <= nowMs || nextMs != 0 && nextMs <= firstMs+dayMs || skipped < 0 || skipped > 24*60 {
			t.Errorf("after %d come %d and %d, with %d between them", nowMs, firstMs, nextMs, skipped)
		}
	})
}

func TestWallClockTimeLeadsBackToItsTick(t *testing.T) {
	for _, from := range []string{"2027-03-26", "2027-10-29"} {
		cal := mustCompile(t, "30 2 * * *", "Europe/Berlin")
		start, _ := time.Parse(time.DateOnly, from)
		for unix, n := cal.from(start.Unix()), 0; n < 4; unix, n = cal.from(unix+1), n+1 {
			wall := cal.wallOf(unix)
			if clock := time.Unix(wall, 0).UTC().Format("15:04"); clock != "02:30" || cal.atWall(wall) != unix {
				t.Errorf("the tick at %d stands for %s, which is at %d", unix, clock, cal.atWall(wall))
			}
		}
	}
}
