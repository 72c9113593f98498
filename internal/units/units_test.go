package units

import (
	"testing"
	"time"
)

func FuzzLimitRoundTrips(f *testing.F) {
	for _, seed := range []string{"", "default", "90", "7d", "36h", "1GiB", "500MB", "1025", "-1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, units := range [][]Unit{Count, Seconds, Bytes} {
			want, err := ParseLimit(text, units)
			if err != nil {
				continue
			}
			formatted := FormatLimit(want, units)
			if got, err := ParseLimit(formatted, units); err != nil || (got == nil) != (want == nil) || got != nil && *got != *want {
				t.Errorf("%q was formatted as %q, which has another value (error: %v)", text, formatted, err)
			}
		}
	})
}

func TestDurationMayStartWithDays(t *testing.T) {
	const day, invalid = 24 * time.Hour, -time.Nanosecond
	for text, want := range map[string]time.Duration{
		"0": 0, "90s": 90 * time.Second, "7d": 7 * day, "1d12h": 36 * time.Hour, "-1h": -time.Hour,
		"d": invalid, "1.5d": invalid, "-1d": invalid, "1d-1h": invalid, "1d5": invalid, "1h1d": invalid,
		"999999d": invalid, "65535d2000000h": invalid,
	} {
		if got, err := ParseDuration(text); (err != nil) != (want == invalid) || err == nil && got != want {
			t.Errorf("%q: got %v, %v", text, got, err)
		}
	}
}
