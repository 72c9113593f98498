package main

import (
	"log"
	"strings"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

func TestRun(t *testing.T) {
	s := servertest.Start(t)
	s.CreateStream("jobs", 1)
	var out strings.Builder
	if err := run(t.Context(), client.OpenOptions{File: s.FelixctlConfig()}, log.New(&out, "", 0)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"easy: attempt 1", "flaky: attempt 2", "dead letter at offset 2: rejected"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &out)
		}
	}
}
