package cluster

import (
	"strings"
	"testing"
)

func TestLogCheckFindsPanicsAndErrors(t *testing.T) {
	const time = "2026-12-31T08:02:31.813Z"
	for line, isProblem := range map[string]bool{
		time + `  WARN  raftstore  an ERROR in the text  {"error": "panic: x"}`: false,
		`{"level":"warn","msg":"x","error":"y"}`:                                false,
		time + "  ERROR  tier  cannot use the object store":                     true,
		`{"level":"error","msg":"handler panicked"}`:                            true,
		"panic: runtime error: index out of range":                              true,
		"fatal error: concurrent map writes":                                    true,
	} {
		if err := checkLog(strings.NewReader("first line\n" + line)); (err != nil) != isProblem {
			t.Errorf("%s: got %v", line, err)
		}
	}
}
