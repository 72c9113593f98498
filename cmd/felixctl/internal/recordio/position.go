package recordio

import (
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// PositionKind determines how the value of a Position is interpreted.
type PositionKind int

// Position kinds.
const (
	FromEarliest PositionKind = iota
	FromLatest
	FromOffset // Value is an absolute offset
	FromLast   // Value is a number of records before the end
	FromTime   // Value is a Unix time in milliseconds
)

// Position is a location in a log, as given by --from or --until.
type Position struct {
	Kind  PositionKind
	Value int64
}

// ParsePosition parses "earliest", "latest", an offset, -N (the last N records of each partition) or @TIME. See
// ParseTime for the time formats.
func ParsePosition(s string, now time.Time) (Position, error) {
	switch s {
	case "earliest", "beginning", "start":
		return Position{Kind: FromEarliest}, nil
	case "latest", "end":
		return Position{Kind: FromLatest}, nil
	}
	if text, ok := strings.CutPrefix(s, "@"); ok {
		ms, err := ParseTime(text, now)
		return Position{Kind: FromTime, Value: ms}, err
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return Position{}, cli.UsageErrorf("invalid position %q: use earliest, latest, an offset, -N or @TIME", s)
	}
	if n < 0 {
		return Position{Kind: FromLast, Value: -n}, nil
	}
	return Position{Kind: FromOffset, Value: n}, nil
}

// ParseTime converts s to Unix milliseconds. It accepts Unix milliseconds, a duration before now, an RFC 3339 time or a
// date. A time without a zone is in the location of now.
func ParseTime(s string, now time.Time) (int64, error) {
	if ms, err := strconv.ParseInt(s, 10, 64); err == nil && ms >= 0 {
		return ms, nil
	}
	if d, err := time.ParseDuration(strings.TrimPrefix(s, "-")); err == nil {
		return now.Add(-d).UnixMilli(), nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02"} {
		if t, err := time.ParseInLocation(layout, s, now.Location()); err == nil {
			return t.UnixMilli(), nil
		}
	}
	return 0, cli.UsageErrorf("invalid time @%s: use a form like @2026-01-31T12:00:00Z, @2026-01-31, "+
		"@1767225600000 (Unix milliseconds) or @15m (15 minutes ago)", s)
}
