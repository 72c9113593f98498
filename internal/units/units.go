package units

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Unit is a number suffix, such as "h" or "MiB", and its multiplier.
type Unit struct {
	Suffix string
	Factor int64
}

// Sets of units. The first unit of each applies to a number without a suffix.
var (
	Count   = []Unit{{"", 1}}
	Seconds = []Unit{{"", 1}, {"s", 1}, {"m", 60}, {"h", 3600}, {"d", 86400}, {"w", 604800}}
	Bytes   = []Unit{
		{"", 1},
		{"B", 1},
		{"kB", 1e3},
		{"KB", 1e3},
		{"MB", 1e6},
		{"GB", 1e9},
		{"TB", 1e12},
		{"KiB", 1 << 10},
		{"MiB", 1 << 20},
		{"GiB", 1 << 30},
		{"TiB", 1 << 40},
	}
)

// ParseLimit parses a positive integer with an optional unit suffix. It returns nil for "" and "default".
func ParseLimit(s string, units []Unit) (*int64, error) {
	if s == "" || s == "default" {
		return nil, nil
	}
	suffix := strings.TrimLeft(s, "0123456789")
	n, err := strconv.ParseInt(strings.TrimSuffix(s, suffix), 10, 64)
	for _, u := range units {
		if err == nil && u.Suffix == suffix && n > 0 && n <= math.MaxInt64/u.Factor {
			n *= u.Factor
			return &n, nil
		}
	}
	var parts []string
	for _, u := range units[1:] {
		parts = append(parts, u.Suffix)
	}
	return nil, fmt.Errorf(`expected "default" or a positive integer with an optional unit (%s)`,
		strings.Join(parts, ", "))
}

// DescribeLimit formats the limit that is in effect, which is negative if there is none. configured is nil if the limit
// is a default.
func DescribeLimit(configured *int64, effective int64, format func(int64) string) string {
	switch {
	case effective < 0:
		return "unlimited"
	case configured == nil && effective > 0:
		return format(effective) + " (default)"
	default:
		return format(effective)
	}
}

// FormatLimit is the inverse of ParseLimit. It uses the largest unit that divides the limit.
func FormatLimit(limit *int64, units []Unit) string {
	if limit == nil {
		return ""
	}
	best := units[0]
	for _, u := range units {
		if *limit%u.Factor == 0 && u.Factor >= best.Factor {
			best = u
		}
	}
	return strconv.FormatInt(*limit/best.Factor, 10) + best.Suffix
}

// ParseDuration is like time.ParseDuration, but the text may start with a whole number of days of 24 hours, as in "7d"
// or "1d12h".
func ParseDuration(s string) (time.Duration, error) {
	const day = 24 * time.Hour
	number, rest, hasDays := strings.Cut(s, "d")
	if !hasDays {
		return time.ParseDuration(s)
	}
	days, err := strconv.ParseUint(number, 10, 16) // so many days fit into a Duration
	more, restErr := time.ParseDuration("0s" + rest)
	total := time.Duration(days)*day + more
	if err != nil || restErr != nil || total < 0 {
		return 0, fmt.Errorf("invalid duration %q: use a form like 90s, 12h, 7d or 1d12h", s)
	}
	return total, nil
}
