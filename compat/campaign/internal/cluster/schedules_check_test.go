package cluster

import (
	"testing"
	"time"
)

func tickAt(dueMs, writtenMs int64) scheduleRecord {
	return scheduleRecord{name: "s0", dueMs: dueMs, writtenMs: writtenMs}
}

// responseOf returns the response for definition 0. A nextMs of 0 means that it is done.
func responseOf(r progressReport) scheduleResponse {
	response := scheduleResponse{Name: "s0", Value: "0", Skipped: r.skipped}
	if r.nextMs != 0 {
		response.NextTick = time.UnixMilli(r.nextMs)
	}
	return response
}

func TestScheduleCheckerAccountsForEveryTime(t *testing.T) {
	type (
		reports = []progressReport
		log     = []scheduleRecord
	)
	interval, anchored := timing{everyMs: 10}, timing{everyMs: 10, atMs: 5}
	cron, single := timing{everyMs: 60_000, cron: true}, timing{atMs: 10}
	first, second, late, fence := tickAt(10, 10), tickAt(20, 21), tickAt(10, 20), scheduleRecord{name: "s0"}
	pause, resume := scheduleRecord{name: "s0", fence: pauseFence}, scheduleRecord{name: "s0", fence: resumeFence}
	for name, tc := range map[string]struct {
		timing  timing
		reports reports
		log     log
		want    string
	}{
		"on time":              {interval, reports{{10, 0}, {30, 0}}, log{first, second}, ""},
		"reports out of order": {interval, reports{{30, 0}, {10, 0}}, log{first, second}, ""},
		"skipped and counted":  {interval, reports{{10, 7}, {40, 8}}, log{late, tickAt(30, 30)}, ""},
		"skipped, not counted": {interval, reports{{10, 0}, {40, 0}}, log{late, tickAt(30, 30)}, "wrote 2 ticks and counted 0"},
		"counted and written":  {interval, reports{{10, 0}, {30, 1}}, log{late, second}, "wrote 2 ticks and counted 1"},
		"counted later":        {interval, reports{{10, 0}, {10, 1}}, nil, "had 0 times"},
		"first tick lost":      {interval, reports{{10, 0}, {30, 0}}, log{second}, "wrote 1 ticks"},
		"last tick lost":       {interval, reports{{10, 0}, {30, 0}}, log{first}, "wrote 1 ticks"},
		"skipped in advance":   {interval, reports{{10, 0}}, log{tickAt(10, 19), tickAt(30, 30)}, "skipped 20"},
		"early":                {interval, reports{{10, 0}}, log{tickAt(10, 9)}, "1 ms early"},
		"repeated":             {interval, reports{{10, 0}}, log{first, first}, "repeated a tick"},
		"repeated later":       {interval, reports{{10, 0}}, log{first, second, first}, "repeated a tick"},
		"before the end":       {interval, reports{{10, 0}}, log{first, fence}, ""},
		"after the end":        {interval, reports{{10, 0}}, log{fence, first}, "after its end"},
		"skipped by a pause":   {interval, reports{{10, 0}, {50, 2}}, log{first, pause, resume, tickAt(40, 40)}, ""},
		"during a pause":       {interval, reports{{10, 0}}, log{pause, first, resume}, "while it was paused"},
		"another partition":    {interval, reports{{10, 0}}, log{first, {name: "s0", partition: 1}}, "another key or partition"},
		"restarted by a PUT":   {interval, reports{{10, 0}, {13, 0}}, nil, "moved its next tick"},
		"between two times":    {interval, reports{{10, 0}}, log{tickAt(11, 11)}, "another time"},
		"interval is done":     {interval, reports{{0, 0}}, nil, "no next tick"},
		"counts from at":       {anchored, reports{{15, 0}}, log{tickAt(15, 15)}, ""},
		"ignores at":           {anchored, reports{{10, 0}}, nil, "moved its next tick"},
		"on the minute":        {cron, reports{{60_000, 0}}, log{tickAt(60_000, 60_000)}, ""},
		"within the minute":    {cron, reports{{61_000, 0}}, nil, "moved its next tick"},
		"single waits":         {single, reports{{10, 0}}, nil, ""},
		"single is done":       {single, reports{{0, 0}}, log{first}, ""},
		"single lost":          {single, reports{{0, 0}}, nil, "has no tick"},
		"single repeated":      {single, reports{{0, 0}}, log{first, first}, "repeated a tick"},
		"single runs again":    {single, reports{{0, 0}}, log{first, second}, "another time"},
		"unknown value":        {single, nil, log{{name: "s0", number: 1}}, "no schedule has"},
		"unknown key":          {single, nil, log{{name: "s1"}}, "no schedule has"},
	} {
		t.Run(name, func(t *testing.T) {
			var c scheduleChecker
			def := c.define("t", "", tc.timing)
			for _, r := range tc.reports {
				c.observe(def, responseOf(r))
			}
			c.compareLog(tc.log)
			expect(t, c.Failures(), tc.want)
		})
	}
}

func TestScheduleCheckerRequiresTheAcknowledgedDefinitions(t *testing.T) {
	for name, tc := range map[string]struct {
		ended, replaced bool
		listedValue     string // empty if the schedule is not listed
		want            string
	}{
		"listed":           {false, false, "0", ""},
		"lost":             {false, false, "", "is not listed"},
		"deleted":          {true, false, "", ""},
		"deletion lost":    {true, false, "0", "a deleted schedule is listed"},
		"replaced":         {true, true, "1", ""},
		"replacement lost": {true, true, "0", `has the value "0"`},
	} {
		t.Run(name, func(t *testing.T) {
			var c scheduleChecker
			def, listed := c.define("t", "", timing{atMs: 10}), map[string]scheduleResponse{}
			if tc.ended {
				c.end(def)
			}
			if tc.replaced {
				c.define("t", def.name, timing{atMs: 20})
			}
			if tc.listedValue != "" {
				listed[def.name] = scheduleResponse{Value: tc.listedValue}
			}
			c.compareList(listed)
			expect(t, c.Failures(), tc.want)
		})
	}
}

func TestScheduleCheckerRejectsTickThatIsReadEarly(t *testing.T) {
	var c scheduleChecker
	c.received(tickAt(10, 10), time.UnixMilli(10))
	expect(t, c.Failures(), "")
	c.received(tickAt(10, 10), time.UnixMilli(9))
	expect(t, c.Failures(), "read 1 ms early")
}

func TestScheduleCheckerReportsTotals(t *testing.T) {
	var c scheduleChecker
	def := c.define("t", "", timing{everyMs: 10})
	c.observe(def, responseOf(progressReport{10, 0}))
	c.observe(def, responseOf(progressReport{50, 2}))
	c.end(c.define("t", "", timing{atMs: 10}))
	totals := c.compareLog([]scheduleRecord{tickAt(10, 35), tickAt(40, 40), tickAt(40, 41)})
	expect(t, totals, "1 schedules, 1 replaced or deleted, 0 with a key of their own, 0 pauses, 3 ticks, 2 skipped, 1 repeats, worst lateness 25 ms")
}
