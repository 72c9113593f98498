package admincmd

import (
	"testing"
)

func TestFormatSeconds(t *testing.T) {
	for seconds, want := range map[int64]string{0: "0s", 1: "1s", 60: "1m", 3600: "1h", 86400: "1d", 90061: "1d1h1m1s", 604800: "7d"} {
		if got := formatSeconds(seconds); got != want {
			t.Errorf("%d: got %s, want %s", seconds, got, want)
		}
	}
}

func TestParseLimit(t *testing.T) {
	for _, tt := range []struct {
		text  string
		units []unit
		want  int64 // 0 means an error is expected
	}{
		{"90", secondUnits, 90},
		{"7d", secondUnits, 604800},
		{"2w", secondUnits, 1209600},
		{"1GiB", byteUnits, 1 << 30},
		{"500MB", byteUnits, 500_000_000},
		{"7d", byteUnits, 0},
		{"0h", secondUnits, 0},
		{"-1", secondUnits, 0},
		{"d", secondUnits, 0},
		{"1.5h", secondUnits, 0},
		{"9223372036854775807", byteUnits, 9223372036854775807},
		{"9223372036854775807w", secondUnits, 0},
		{"92233720368547758070", byteUnits, 0},
	} {
		n, err := parseLimit("flag", tt.text, tt.units)
		if (err != nil) != (tt.want == 0) || err == nil && *n != tt.want {
			t.Errorf("%s: got %v, %v, want %d", tt.text, n, err, tt.want)
		}
	}
	if n, err := parseLimit("flag", "default", byteUnits); n != nil || err != nil {
		t.Errorf("default: got %v, %v", n, err)
	}
}
