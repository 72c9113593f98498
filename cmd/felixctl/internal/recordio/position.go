package recordio

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/logpos"
)

// ParsePosition parses "earliest", "latest", an offset, -N (the last N records of each partition) or @TIME. See
// logpos.ParseTime for the time formats.
func ParsePosition(s string, now time.Time) (logpos.Position, error) {
	switch s {
	case "earliest", "beginning", "start":
		return logpos.Position{Kind: logpos.FromEarliest}, nil
	case "latest", "end":
		return logpos.Position{Kind: logpos.FromLatest}, nil
	}
	if text, ok := strings.CutPrefix(s, "@"); ok {
		ms, err := logpos.ParseTime(text, now)
		if errors.Is(err, logpos.ErrSeconds) {
			return logpos.Position{}, cli.UsageErrorf("invalid time @%s: %w", text, err)
		}
		if err != nil {
			return logpos.Position{}, cli.UsageErrorf("invalid time @%s: use a form like @2026-01-31T12:00:00Z, "+
				"@2026-01-31, @1767225600000 (Unix milliseconds) or @15m (15 minutes ago)", text)
		}
		return logpos.Position{Kind: logpos.FromTime, Value: ms}, nil
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n == math.MinInt64 { // -n would overflow
		return logpos.Position{}, cli.UsageErrorf("invalid position %q: use earliest, latest, an offset, -N or @TIME", s)
	}
	if n < 0 {
		return logpos.Position{Kind: logpos.FromLast, Value: -n}, nil
	}
	return logpos.Position{Kind: logpos.FromOffset, Value: n}, nil
}
