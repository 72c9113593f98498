package recordio

import (
	"testing"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestParsePosition(t *testing.T) {
	now := time.Date(2026, 3, 4, 12, 0, 0, 0, time.UTC)
	tests := []struct {
		name, in string
		want     Position
	}{
		{"earliest", "earliest", Position{Kind: FromEarliest}},
		{"latest", "latest", Position{Kind: FromLatest}},
		{"kcat_words", "beginning", Position{Kind: FromEarliest}},
		{"offset", "42", Position{Kind: FromOffset, Value: 42}},
		{"zero", "0", Position{Kind: FromOffset}},
		{"last_ten", "-10", Position{Kind: FromLast, Value: 10}},
		{"milliseconds", "@1767225600000", Position{Kind: FromTime, Value: 1767225600000}},
		{"rfc3339", "@2026-03-04T11:00:00Z", Position{Kind: FromTime, Value: now.Add(-time.Hour).UnixMilli()}},
		{
			"rfc3339_zone", "@2026-03-04T13:00:00+02:00", Position{
				Kind: FromTime, Value: now.Add(-time.Hour).UnixMilli(),
			},
		},
		{"date", "@2026-03-04", Position{Kind: FromTime, Value: now.Add(-12 * time.Hour).UnixMilli()}},
		{"ago", "@15m", Position{Kind: FromTime, Value: now.Add(-15 * time.Minute).UnixMilli()}},
		{"ago_signed", "@-15m", Position{Kind: FromTime, Value: now.Add(-15 * time.Minute).UnixMilli()}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := ParsePosition(tt.in, now)
			if err != nil || got != tt.want {
				t.Errorf("got %+v, %v, want %+v", got, err, tt.want)
			}
		})
	}
	for _, bad := range []string{"", "yesterday", "1.5", "@", "@noon", "--1", "1 "} {
		if got, err := ParsePosition(bad, now); err == nil || cli.ExitStatusOf(err) != cli.ExitUsage {
			t.Errorf("%q: got %+v, %v, want an error with status %d", bad, got, err, cli.ExitUsage)
		}
	}
}

func FuzzPosition(f *testing.F) {
	for _, s := range []string{"earliest", "-10", "@15m", "@2026-03-04", "9223372036854775807", "-9223372036854775808"} {
		f.Add(s)
	}
	now := time.Date(2026, 3, 4, 12, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, s string) {
		p, err := ParsePosition(s, now)
		if err == nil && p.Kind != FromTime && p.Value < 0 && s != "-9223372036854775808" {
			t.Errorf("%q gives a negative value: %+v", s, p)
		}
	})
}
