package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// timing says when a schedule ticks: once at atMs, or every everyMs. An interval without atMs counts from its creation.
type timing struct {
	atMs, everyMs int64
	cron          bool // the interval is a minute, and is set as a cron expression
}

// definition is the contents of a schedule from one change to the next. Its ticks have its number as their value.
type definition struct {
	timing
	number      int
	topic, name string
	key         string // empty for the default
	paused      bool   // used only by the client that pauses it

	// These fields are guarded by scheduleChecker.mu.
	reports []progressReport
	ended   bool // its deletion or replacement was acknowledged
	keyless bool // it was first set before metadata version 4
}

func (def *definition) String() string {
	return fmt.Sprintf("schedule %s of %s (definition %d, %+v)", def.name, def.topic, def.number, def.timing)
}

// progressReport is the progress of a schedule in a response. Each time before nextMs has a tick, or is counted.
type progressReport struct{ nextMs, skipped int64 }

// fenceKind is the change that a fence marks.
type fenceKind string

const (
	endFence    fenceKind = ""       // after a deletion or replacement was acknowledged
	pauseFence  fenceKind = "pause"  // after a pause was acknowledged
	resumeFence fenceKind = "resume" // before a resumption is sent
)

// scheduleRecord is a tick, or else a fence, which a client has written.
type scheduleRecord struct {
	name, key        string
	partition        int32
	fence            fenceKind
	followsPause     bool // the checker sets this for the first tick after a pause
	number           int  // of the definition
	offset           int64
	dueMs, writtenMs int64
}

func (r scheduleRecord) isFence() bool { return r.dueMs == 0 }

// scheduleTotals summarizes the ticks of a run.
type scheduleTotals struct {
	schedules, ended, keyed, pauses int
	ticks, skipped, repeats         int64
	worstLatenessMs                 int64
}

func (t scheduleTotals) String() string {
	return fmt.Sprintf("%d schedules, %d replaced or deleted, %d with a key of their own, %d pauses, %d ticks, "+
		"%d skipped, %d repeats, worst lateness %d ms",
		t.schedules, t.ended, t.keyed, t.pauses, t.ticks, t.skipped, t.repeats, t.worstLatenessMs)
}

// scheduleChecker compares the ticks in the log with the responses about their schedules. It excuses no repeated tick,
// because no fault loses a committed record of a Quorum topic or of its state log.
//
// The zero value is ready. It is safe for concurrent use, but the comparisons must follow all other calls.
type scheduleChecker struct {
	campaign.Violations

	mu          sync.Mutex
	definitions []*definition // by number
}

// define returns a new definition. An empty name selects one that no topic has used.
func (c *scheduleChecker) define(topic, name string, t timing) *definition {
	c.mu.Lock()
	defer c.mu.Unlock()
	number := len(c.definitions)
	def := &definition{timing: t, number: number, topic: topic, name: cmp.Or(name, fmt.Sprint("s", number))}
	c.definitions = append(c.definitions, def)
	return def
}

// observe records a response that must describe def.
func (c *scheduleChecker) observe(def *definition, response scheduleResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	report := progressReport{response.NextTick.UnixMilli(), response.Skipped}
	switch {
	case response.Value != strconv.Itoa(def.number):
		c.Failf("%v has the value %q", def, response.Value)
		return
	case response.NextTick.IsZero() && def.everyMs != 0:
		c.Failf("%v has no next tick", def)
		return
	case response.NextTick.IsZero():
		report.nextMs = def.atMs + 1
	}
	def.reports, def.keyless = append(def.reports, report), response.Key == ""
}

func (c *scheduleChecker) keepsPartition0(def *definition) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return def.keyless
}

// end records that the deletion or replacement of def was acknowledged.
func (c *scheduleChecker) end(def *definition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	def.ended = true
}

// received checks a tick that a reader had at the given time.
func (c *scheduleChecker) received(tick scheduleRecord, at time.Time) {
	if earlyMs := tick.dueMs - at.UnixMilli(); earlyMs > 0 {
		c.Failf("a tick was read %d ms early: %+v", earlyMs, tick)
	}
}

// compareList checks that exactly the definitions that have not ended are listed. It removes them from listed.
func (c *scheduleChecker) compareList(listed map[string]scheduleResponse) {
	for _, def := range c.definitions {
		response, ok := listed[def.name]
		switch {
		case def.ended:
		case !ok:
			c.Failf("%v is not listed", def)
		default:
			c.observe(def, response)
			delete(listed, def.name)
		}
	}
	for _, response := range listed {
		c.Failf("a deleted schedule is listed: %+v", response)
	}
}

// compareLog checks all records. Those of one partition must be in offset order.
func (c *scheduleChecker) compareLog(records []scheduleRecord) (totals scheduleTotals) {
	ticks, fences := map[int][]scheduleRecord{}, map[int]int64{}
	partitions, pauses := map[int]int32{}, map[int]fenceKind{}
	for _, r := range records {
		if r.number < 0 || r.number >= len(c.definitions) || c.definitions[r.number].name != r.name {
			c.Failf("no schedule has the key and value of %+v", r)
			continue
		}
		def, earlier := c.definitions[r.number], ticks[r.number]
		// The fences show where a client's records with that key go.
		if p, seen := partitions[r.number]; seen && p != r.partition || def.key != "" && r.key != def.key {
			c.Failf("%v has a record with another key or partition: %+v", def, r)
		}
		partitions[r.number] = r.partition
		switch {
		case !r.isFence():
		case r.fence == endFence:
			fences[r.number] = r.offset
			continue
		default:
			if r.fence == pauseFence && pauses[r.number] != pauseFence {
				totals.pauses++
			}
			pauses[r.number] = r.fence
			continue
		}
		if pauses[r.number] == pauseFence {
			c.Failf("%v wrote a tick while it was paused: %+v", def, r)
		}
		r.followsPause = pauses[r.number] == resumeFence
		delete(pauses, r.number)
		totals.ticks++
		if !r.followsPause { // a single tick waits for the end of its pause
			totals.worstLatenessMs = max(totals.worstLatenessMs, r.writtenMs-r.dueMs)
		}
		if r.writtenMs < r.dueMs {
			c.Failf("%v wrote a tick %d ms early: %+v", def, r.dueMs-r.writtenMs, r)
		}
		if fence, ok := fences[r.number]; ok {
			c.Failf("%v wrote a tick after its end was acknowledged at offset %d: %+v", def, fence, r)
		}
		if len(earlier) > 0 && r.dueMs <= earlier[len(earlier)-1].dueMs {
			totals.repeats++
			c.Failf("%v repeated a tick, or went back: %+v follows %+v", def, r, earlier[len(earlier)-1])
			continue
		}
		ticks[r.number] = append(earlier, r)
	}
	for _, def := range c.definitions {
		if def.key != "" {
			totals.keyed++
		}
		if def.ended {
			totals.ended++
		} else {
			totals.schedules++
		}
		switch {
		case def.everyMs == 0:
			c.checkSingle(def, ticks[def.number])
		case len(def.reports) > 0: // its PUT has failed otherwise, which is a violation already
			c.checkTimes(def, ticks[def.number])
			totals.skipped += c.checkCounts(def, ticks[def.number])
		}
	}
	return totals
}

func (c *scheduleChecker) checkSingle(def *definition, ticks []scheduleRecord) {
	done := slices.ContainsFunc(def.reports, func(r progressReport) bool { return r.nextMs != def.atMs })
	if done && len(ticks) == 0 {
		c.Failf("%v is done, but has no tick", def)
	}
	for _, tick := range ticks {
		if tick.dueMs != def.atMs {
			c.Failf("%v has a tick for another time: %+v", def, tick)
		}
	}
}

// checkTimes checks that the ticks and the reports of an interval are on its times, and that only a late tick or a
// pause skips any. Unlike checkCounts, it also covers the ticks between the last report and a deletion.
func (c *scheduleChecker) checkTimes(def *definition, ticks []scheduleRecord) {
	originMs := def.atMs
	if originMs == 0 && !def.cron {
		originMs = def.reports[0].nextMs
	}
	for _, report := range def.reports {
		if (report.nextMs-originMs)%def.everyMs != 0 {
			c.Failf("%v has moved its next tick to %d", def, report.nextMs)
		}
	}
	for i, tick := range ticks {
		if (tick.dueMs-originMs)%def.everyMs != 0 {
			c.Failf("%v has a tick for another time: %+v", def, tick)
		}
		if tick.followsPause {
			continue
		}
		if previousMs := tick.dueMs - def.everyMs; i > 0 && previousMs > max(ticks[i-1].dueMs, ticks[i-1].writtenMs) {
			c.Failf("%v skipped %d, which was not due when it wrote %+v", def, previousMs, ticks[i-1])
		}
	}
}

// checkCounts checks that each time between two reports has a tick or is counted as skipped. It returns that count.
func (c *scheduleChecker) checkCounts(def *definition, ticks []scheduleRecord) (totalSkipped int64) {
	ticksBefore := func(ms int64) int64 {
		n, _ := slices.BinarySearchFunc(ticks, ms, func(r scheduleRecord, ms int64) int { return cmp.Compare(r.dueMs, ms) })
		return int64(n)
	}
	// Concurrent responses arrive in any order.
	slices.SortStableFunc(def.reports, func(a, b progressReport) int { return cmp.Compare(a.nextMs, b.nextMs) })
	for i, to := range def.reports[1:] {
		from := def.reports[i]
		due := (to.nextMs - from.nextMs) / def.everyMs
		written, skipped := ticksBefore(to.nextMs)-ticksBefore(from.nextMs), to.skipped-from.skipped
		if written+skipped != due {
			c.Failf("%v had %d times from %d on, but wrote %d ticks and counted %d as skipped",
				def, due, from.nextMs, written, skipped)
		}
		totalSkipped += skipped
	}
	return totalSkipped
}
