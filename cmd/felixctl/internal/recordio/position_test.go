package recordio

import (
	"testing"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/logpos"
)

func TestParsePosition(t *testing.T) {
	now := time.Date(2026, 3, 4, 12, 0, 0, 0, time.UTC)
	tests := []struct {
		name, in string
		want     logpos.Position
	}{
		{"earliest", "earliest", logpos.Position{Kind: logpos.FromEarliest}},
		{"latest", "latest", logpos.Position{Kind: logpos.FromLatest}},
		{"kcat_words", "beginning", logpos.Position{Kind: logpos.FromEarliest}},
		{"offset", "42", logpos.Position{Kind: logpos.FromOffset, Value: 42}},
		{"zero", "0", logpos.Position{Kind: logpos.FromOffset}},
		{"last_ten", "-10", logpos.Position{Kind: logpos.FromLast, Value: 10}},
		{"milliseconds", "@1767225600000", logpos.Position{Kind: logpos.FromTime, Value: 1767225600000}},
		{"rfc3339", "@2026-03-04T11:00:00Z", logpos.Position{Kind: logpos.FromTime, Value: now.Add(-time.Hour).UnixMilli()}},
		{
			"rfc3339_zone", "@2026-03-04T13:00:00+02:00", logpos.Position{
				Kind: logpos.FromTime, Value: now.Add(-time.Hour).UnixMilli(),
			},
		},
		{"date", "@2026-03-04", logpos.Position{Kind: logpos.FromTime, Value: now.Add(-12 * time.Hour).UnixMilli()}},
		{"ago", "@15m", logpos.Position{Kind: logpos.FromTime, Value: now.Add(-15 * time.Minute).UnixMilli()}},
		{"ago_signed", "@-15m", logpos.Position{Kind: logpos.FromTime, Value: now.Add(-15 * time.Minute).UnixMilli()}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := ParsePosition(tt.in, now)
			if err != nil || got != tt.want {
				t.Errorf("got %+v, %v, want %+v", got, err, tt.want)
			}
		})
	}
	for _, bad := range []string{"", "yesterday", "1.5", "@", "@noon", "@1767225600", "--1", "1 "} {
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
		if err == nil && p.Kind != logpos.FromTime && p.Value < 0 {
			t.Errorf("%q gives a negative value: %+v", s, p)
		}
	})
}
