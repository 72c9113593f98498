package streams

import (
	"strings"
	"testing"
)

func TestCountChecker(t *testing.T) {
	// Each case starts after a successful check with counts a=2 and b=1.
	for _, tt := range []struct {
		name  string
		wrote []string
		count map[string]int64
		exact bool
		want  string // part of the only problem; "" for none
	}{
		{"exact", []string{"a", "c"}, map[string]int64{"a": 3, "c": 1}, true, ""},
		{"less", []string{"a"}, nil, false, "a: counted 2, written 3"},
		{"never", []string{"c"}, nil, false, "c: counted 0, written 1"},
		{"overcount after a kill", []string{"a"}, map[string]int64{"a": 5}, false, ""},
		{"overcount without a kill", []string{"a"}, map[string]int64{"a": 4}, true, "a: counted 4, written 3, although"},
		{
			"overcount of a committed word",
			[]string{"a"},
			map[string]int64{"a": 3, "b": 2},
			false,
			"b: counted 1 more times after",
		},
		{"word never written", nil, map[string]int64{"x": 1}, false, "x: counted 1 more times after"},
		{"count decreased", []string{"c"}, map[string]int64{"c": 1, "b": 0}, false, "b: counted 0, written 1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			checker := newCountChecker()
			checker.addWritten([]string{"a", "b", "a"})
			checker.setCount("a", 2)
			checker.setCount("b", 1)
			if got := checker.check(true); len(got) != 0 {
				t.Fatalf("problems %q at the beginning", got)
			}
			checker.addWritten(tt.wrote)
			for word, n := range tt.count {
				checker.setCount(word, n)
			}
			got := checker.check(tt.exact)
			if tt.want == "" && len(got) != 0 || tt.want != "" && (len(got) != 1 || !strings.Contains(got[0], tt.want)) {
				t.Errorf("problems %q, want %q", got, tt.want)
			}
		})
	}
}

func TestCountCheckerDetectsShrinkingOvercount(t *testing.T) {
	checker := newCountChecker()
	checker.addWritten([]string{"a"})
	checker.setCount("a", 3)
	if got := checker.check(false); len(got) != 0 {
		t.Fatalf("problems %q, want none", got)
	}
	checker.setCount("a", 2)
	if got := checker.check(false); len(got) != 1 || !strings.Contains(got[0], "counts were lost") {
		t.Errorf("problems %q, want that counts were lost", got)
	}
	if written, duplicates := checker.totals(); written != 1 || duplicates != 1 {
		t.Errorf("written %d, duplicates %d, want 1 and 1", written, duplicates)
	}
}

func TestRepeatedUpdateIsNotExactlyOnce(t *testing.T) {
	c := newCountChecker()
	c.addWritten([]string{"a"})
	for want := range 2 {
		c.setCount("a", 1)
		if got := c.checkExactlyOnce(); len(got) != want {
			t.Errorf("got %q, want %d problems", got, want)
		}
	}
}
