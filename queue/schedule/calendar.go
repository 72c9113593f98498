package schedule

import (
	"cmp"
	"math/bits"
	"regexp"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // for images and systems without a time zone database

	cron "github.com/netresearch/go-cron"
)

const (
	maxCronBytes = 512
	// cronSearchYears covers February 29 on a given day of the week, which can take 40 years to recur.
	cronSearchYears = 41

	daySeconds = 24 * 60 * 60
	allHours   = 1<<24 - 1
	allMinutes = 1<<60 - 1
)

// cronParser treats the two fields for the day as Vixie cron does: either may match, unless one starts with "*".
var cronParser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor |
	cron.DowOrDom | cron.StepWildcard | cron.Extended).WithMaxSearchYears(cronSearchYears)

// calendar is a cron expression in a time zone. Its methods without Ms in their names use Unix seconds.
//
// The library's Next returns both copies of a time that is repeated when the clocks go back. It is therefore given only
// wall-clock times, as if they were in UTC, and calendar converts them.
type calendar struct {
	spec *cron.SpecSchedule
	zone *time.Location
}

func newCalendar(expression, zoneName string) (times, error) {
	const form = "it needs the five fields minute, hour, day of month, month and day of week, as in 30 2 * * MON"
	unprintable := func(r rune) bool { return r < ' ' || r > '~' }
	if len(expression) > maxCronBytes || strings.ContainsFunc(expression, unprintable) {
		return nil, invalidf("cron must have at most %d printable ASCII characters", maxCronBytes)
	}
	if strings.Contains(expression, "TZ=") { // the library would accept this prefix
		return nil, invalidf("cron must not name a time zone: set time_zone")
	}
	parsed, err := cronParser.Parse(expression)
	if err != nil {
		return nil, cmp.Or(checkCronFields(expression), invalidf("cron %.64q is invalid: %s", expression, form))
	}
	spec, ok := parsed.(*cron.SpecSchedule)
	if !ok {
		return nil, invalidf("cron %.64q is invalid: %s; for an interval, set every_ms", expression, form)
	}
	spec.Location = time.UTC
	zone, err := zones.load(zoneName)
	if err != nil {
		return nil, err
	}
	return calendar{spec, zone}, nil
}

// period is a span of time in which a zone's offset from UTC is constant.
type period struct {
	start, end     int64
	offset, before int64 // before is the offset until start
}

func (c calendar) periodAt(unix int64) period {
	t := time.Unix(unix, 0).In(c.zone)
	start, end := t.ZoneBounds()
	_, offset := t.Zone()
	_, before := start.Add(-time.Second).In(c.zone).Zone()
	p := period{start: start.Unix(), end: end.Unix(), offset: int64(offset), before: int64(before)}
	switch {
	case end.IsZero():
		p.end = maxAtMs
	case p.end <= unix:
		// Some releases of Go end a leap year after 365 days, which would keep the search from advancing.
		p.end += daySeconds
	}
	return p
}

// followsWallClock is false if every hour is selected. Ticks then follow elapsed time: a gap has none, and a repeated
// hour has all of its own.
func (c calendar) followsWallClock() bool { return c.spec.Hour&allHours != allHours }

// wallOf returns the wall-clock time that the tick at unix stands for, as if that were in UTC.
func (c calendar) wallOf(unix int64) int64 {
	p := c.periodAt(unix)
	if endsGap := unix == p.start && p.before < p.offset; endsGap {
		return min(c.spec.Next(time.Unix(unix+p.before-1, 0).UTC()).Unix(), unix+p.offset)
	}
	return unix + p.offset
}

// atWall returns the first time at which the clock has reached wall.
func (c calendar) atWall(wall int64) int64 {
	for p := c.periodAt(wall - daySeconds); ; p = c.periodAt(p.end) {
		if found := max(wall-p.offset, p.start); found < p.end {
			return found
		}
	}
}

// from returns the first time at or after unix, or 0 if there is none.
func (c calendar) from(unix int64) int64 {
	for {
		p := c.periodAt(unix)
		wall, wallAtChange := unix+p.offset, p.start+p.before
		// Continue where the clock stood before it changed. That includes the times in a gap, which all run at its end,
		// and excludes the repeated times, which have run already.
		if c.followsWallClock() && (unix == p.start || wall < wallAtChange) {
			wall = wallAtChange
		}
		match := c.spec.Next(time.Unix(wall-1, 0).UTC())
		if match.IsZero() {
			return 0
		}
		if found := max(match.Unix()-p.offset, p.start); found < p.end {
			return found
		}
		unix = p.end
	}
}

func (c calendar) first(nowMs int64) int64 { return 1000 * c.from(nowMs/1000+1) }

// after counts a day at a time, because an outage or a backup can leave millions of minutes to count.
func (c calendar) after(dueMs, nowMs int64) (nextMs, skipped int64) {
	end := nowMs/1000 + 1
	next := c.from(dueMs/1000 + 1)
	for next != 0 && next < end {
		p := c.periodAt(next)
		skipped++
		until := next + 1
		if next != p.start { // the tick at the end of a gap may belong to the day before
			midnight := next - (next+p.offset)%daySeconds
			until = min(midnight+daySeconds, p.end, end)
			skipped += c.countBefore(until-midnight) - c.countBefore(next+1-midnight)
		}
		next = c.from(until)
	}
	return 1000 * next, skipped
}

// countBefore returns the number of times on a matching day that precede a second of that day.
func (c calendar) countBefore(second int64) int64 {
	minutes := (second + 59) / 60
	hour, minute := minutes/60, minutes%60
	n := bits.OnesCount64(c.spec.Hour&(1<<hour-1)) * bits.OnesCount64(c.spec.Minute&allMinutes)
	if c.spec.Hour&(1<<hour) != 0 {
		n += bits.OnesCount64(c.spec.Minute & (1<<minute - 1))
	}
	return int64(n)
}

// zoneName excludes the other files that a system keeps with its zones, such as localtime, which differ between nodes.
var zoneName = regexp.MustCompile(`^[A-Z][\w+-]{0,31}(/[A-Z][\w+-]{0,31}){0,2}$`)

// maxCachedZones exceeds the number of zones. A file system that ignores case accepts many more names.
const maxCachedZones = 1024

// zoneCache saves time.LoadLocation from reading a file for each tick.
type zoneCache struct {
	mu     sync.Mutex
	byName map[string]*time.Location
}

var zones = zoneCache{byName: map[string]*time.Location{}}

func (c *zoneCache) load(name string) (*time.Location, error) {
	c.mu.Lock()
	zone := c.byName[name]
	c.mu.Unlock()
	if zone != nil {
		return zone, nil
	}
	// Local is whatever zone the leader's machine has.
	if name != "Local" && zoneName.MatchString(name) {
		zone, _ = time.LoadLocation(name)
	}
	if zone == nil {
		return nil, invalidf("time_zone %.64q is unknown: use a name such as Europe/Berlin or UTC", name)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.byName) < maxCachedZones {
		c.byName[name] = zone
	}
	return zone, nil
}
