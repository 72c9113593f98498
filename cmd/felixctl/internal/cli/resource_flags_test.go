package cli

import (
	"testing"

	"github.com/felixlog/felix/internal/units"
)

func TestParseLimit(t *testing.T) {
	for _, tt := range []struct {
		text  string
		units []units.Unit
		want  int64 // 0 means an error is expected
	}{
		{"90", units.Seconds, 90},
		{"7d", units.Seconds, 604800},
		{"2w", units.Seconds, 1209600},
		{"1GiB", units.Bytes, 1 << 30},
		{"500MB", units.Bytes, 500_000_000},
		{"7d", units.Bytes, 0},
		{"0h", units.Seconds, 0},
		{"-1", units.Seconds, 0},
		{"d", units.Seconds, 0},
		{"1.5h", units.Seconds, 0},
		{"9223372036854775807", units.Bytes, 9223372036854775807},
		{"9223372036854775807w", units.Seconds, 0},
		{"92233720368547758070", units.Bytes, 0},
	} {
		n, err := ParseLimit("flag", tt.text, tt.units)
		if (err != nil) != (tt.want == 0) || err == nil && *n != tt.want {
			t.Errorf("%s: got %v, %v, want %d", tt.text, n, err, tt.want)
		}
	}
	if n, err := ParseLimit("flag", "default", units.Bytes); n != nil || err != nil {
		t.Errorf("default: got %v, %v", n, err)
	}
}
