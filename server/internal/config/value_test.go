package config

import "testing"

func TestParseBytes(t *testing.T) {
	for text, want := range map[string]int64{
		"-1": -1, "7B": 7, "256Mi": 256 << 20, "64MB": 64e6, "2 GiB": 2 << 30, "3k": 3000, "1Ti": 1 << 40,
		"": 0, "MB": 0, "1iB": 0, "1.5Gi": 0, "9999999999T": 0, // 0 means invalid
	} {
		if got, err := parseBytes(text); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: got %d, %v, want %d", text, got, err, want)
		}
	}
}
