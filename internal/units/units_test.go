package units

import "testing"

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
