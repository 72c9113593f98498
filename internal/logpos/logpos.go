package logpos

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/units"
)

// Kind determines how the value of a Position is interpreted.
type Kind int

// Position kinds.
const (
	FromEarliest Kind = iota
	FromLatest
	FromOffset // Value is an absolute offset
	FromLast   // Value is a number of records before the end
	FromTime   // Value is a Unix time in milliseconds
)

// Position is a location in a log.
type Position struct {
	Kind  Kind
	Value int64
}

// Errors of ParseTime.
var (
	ErrNotATime = errors.New("not a time")
	ErrSeconds  = errors.New("a number is a time in Unix milliseconds, and this one would be in 1970: " +
		"append 000 to Unix seconds, or write a date like 2026-01-31, with a time like 2026-01-31T14:30")
)

// ParseTime converts s to Unix milliseconds. It accepts Unix milliseconds, a duration before now, or a form of
// ParseDateTime. It returns ErrSeconds for another number of up to 10 digits than 0, which is Unix seconds, a date
// without dashes or a time of day.
func ParseTime(s string, now time.Time) (ms int64, err error) {
	if ms, err := strconv.ParseInt(s, 10, 64); err == nil && ms >= 0 {
		if 0 < ms && ms < 1e10 {
			return 0, ErrSeconds
		}
		return ms, nil
	}
	if age, err := units.ParseDuration(strings.TrimPrefix(s, "-")); err == nil {
		return now.Add(-age).UnixMilli(), nil
	}
	t, err := ParseDateTime(s)
	return t.UnixMilli(), err
}

// ParseDateTime parses an ISO 8601 date, with an optional time and zone. The default is UTC, as in Kafka's tools.
func ParseDateTime(s string) (time.Time, error) {
	s = strings.Replace(strings.TrimSuffix(s, " UTC"), " ", "T", 1)
	for _, clock := range []string{"T15:04:05", "T15:04"} {
		for _, zone := range []string{"", "Z07:00", "Z0700", "Z07"} {
			if t, err := time.Parse(time.DateOnly+clock+zone, s); err == nil {
				return t, nil
			}
		}
	}
	if t, err := time.Parse(time.DateOnly, s); err == nil {
		return t, nil
	}
	return time.Time{}, ErrNotATime
}

// FormatTime shows how a time was understood, such as "2026-01-31 12:00:00 UTC". ParseTime accepts the result.
func FormatTime(ms int64) string {
	return time.UnixMilli(ms).UTC().Format("2006-01-02 15:04:05.999 UTC")
}
