package connect

import (
	"strings"
	"testing"
)

func TestLineChecker(t *testing.T) {
	// Each case starts after lines 0 and 1 were delivered and checked.
	for _, tt := range []struct {
		name  string
		lines []int64
		extra string // bytes appended after the lines
		exact bool
		want  string // part of the first problem; "" for none
	}{
		{"in order", []int64{2, 3}, "", true, ""},
		{"duplicates after a kill", []int64{0, 1, 2, 2, 3}, "", false, ""},
		{"duplicate without a kill", []int64{2, 2, 3}, "", true, "1 duplicate lines"},
		{"missing in the middle", []int64{3}, "", false, "got line 3 after 1"},
		{"out of order", []int64{3, 2}, "", false, "got line 3 after 1"},
		{"missing at the end", []int64{2}, "", false, "sink has 3 lines, want 4"},
		{"unfinished", []int64{2, 3}, "p 4", true, ""},
		{"torn", []int64{2, 3}, "p 3 -\n", true, "was never written"},
		{"line from another pipe", []int64{2, 3}, "q 4 \n", true, "was never written"},
		{"negative", []int64{2, 3}, "p -7 \n", true, "was never written"},
		{"empty", []int64{2, 3}, "\n", true, "was never written"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			checker := &lineChecker{pipe: "p"}
			checker.addAll([]byte(line("p", 0) + "\n" + line("p", 1) + "\n"))
			if got := checker.check(2, true); len(got) != 0 {
				t.Fatalf("problems %q at the beginning", got)
			}
			var file strings.Builder
			for _, n := range tt.lines {
				file.WriteString(line("p", n) + "\n")
			}
			file.WriteString(tt.extra)
			whole := strings.LastIndexByte(file.String(), '\n') + 1
			if got := checker.addAll([]byte(file.String())); got != whole {
				t.Errorf("consumed %d bytes, want %d", got, whole)
			}
			got := checker.check(4, tt.exact)
			if tt.want == "" && len(got) != 0 || tt.want != "" && (len(got) == 0 || !strings.Contains(got[0], tt.want)) {
				t.Errorf("problems %q, want %q", got, tt.want)
			}
		})
	}
}
