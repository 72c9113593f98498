package logpos

import (
	"strconv"
	"strings"
	"time"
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

// ParseTime converts s to Unix milliseconds. It accepts Unix milliseconds, a duration before now, an RFC 3339 time or a
// date. A time without a zone is in the location of now.
func ParseTime(s string, now time.Time) (ms int64, ok bool) {
	if ms, err := strconv.ParseInt(s, 10, 64); err == nil && ms >= 0 {
		return ms, true
	}
	if d, err := time.ParseDuration(strings.TrimPrefix(s, "-")); err == nil {
		return now.Add(-d).UnixMilli(), true
	}
	if text, ok := strings.CutSuffix(strings.TrimPrefix(s, "-"), "d"); ok {
		days, err := strconv.ParseUint(text, 10, 14)
		return now.Add(-time.Duration(days) * 24 * time.Hour).UnixMilli(), err == nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02"} {
		if t, err := time.ParseInLocation(layout, s, now.Location()); err == nil {
			return t.UnixMilli(), true
		}
	}
	return 0, false
}
