package queuetypes

import (
	"strings"
	"testing"
)

func TestLongErrorKeepsItsStartAndItsEnd(t *testing.T) {
	const gap = "\n[...]\n"
	repeat := strings.Repeat
	for text, want := range map[string]string{
		"a\xffb":          "a\uFFFDb",
		repeat("x", 1024): repeat("x", 1024),

		"Traceback" + repeat("x", 5000) + "KeyError": "Traceback" + repeat("x", 499) + gap + repeat("x", 501) + "KeyError",
		"x" + repeat("😀", 300):                       "x" + repeat("😀", 126) + gap + repeat("😀", 127),
		repeat("\xffa", 1000):                        repeat("\uFFFDa", 127) + gap + "a" + repeat("\uFFFDa", 127),
	} {
		// A client and the server both cut it.
		if got := CutFailure(text); got != want || CutFailure(got) != got {
			t.Errorf("%.20q: got %q, want %q", text, got, want)
		}
	}
}
