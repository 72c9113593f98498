package logpos

import (
	"errors"
	"testing"
	"time"
)

func TestTimeWithoutAZoneIsUTC(t *testing.T) {
	now := time.Date(2026, 3, 4, 12, 0, 0, 0, time.FixedZone("California", -8*3600))
	want := time.Date(2026, 1, 31, 0, 0, 0, 0, time.UTC).UnixMilli()
	for _, s := range []string{
		"2026-01-31", "2026-01-31T00:00", "2026-01-31T00:00:00", "2026-01-31T00:00:00.000", "2026-01-31 00:00:00",
		"2026-01-31T00:00:00Z", "2026-01-31T00:00:00.000+0000", "2026-01-31T02:00:00+02:00", "2026-01-30T16:00:00-08",
		"2026-01-31T01:00+01:00", "2026-01-31 00:00 UTC", "1769817600000",
	} {
		if got, err := ParseTime(s, now); err != nil || got != want {
			t.Errorf("%s: got %d, %v, want %d", s, got, err, want)
		}
	}
}

func TestUnixSecondsAreRejected(t *testing.T) {
	for s, seconds := range map[string]bool{
		"0": false, "1430": true, "20260131": true, "1769817600": true, "10000000000": false,
	} {
		if _, err := ParseTime(s, time.Now()); errors.Is(err, ErrSeconds) != seconds || !seconds && err != nil {
			t.Errorf("%s: got %v", s, err)
		}
	}
}
