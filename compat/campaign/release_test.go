package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestReleaseCheckContinuesAndRepeatsOnlyWhatHasNotPassed(t *testing.T) {
	ledger := filepath.Join(t.TempDir(), "LEDGER.md")
	text := "Some | text\n\n| date | kind | commit | seed | counts | verdict |\n|---|---|---|---|---|---|\n"
	record := func(name, commit, verdict string) {
		text += fmt.Sprintf("| day | %s | %s | 1 | release check: a | b | %s |\n", name, commit, verdict)
		if err := os.WriteFile(ledger, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	text += "| day | kill | older | 7 | release check: of another release | **1 violations** |\n"
	record("kill", "old", "ok")
	text += "| day | kill | new | 1 | one kill | ok |\n"
	record("disk", "old", "ok")
	record("soak", "old", "ok")
	first, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var ran []string
	check := releaseCheck{
		kinds: []kind{
			{name: "kill", short: "-n 1"}, {name: "disk", short: "-n 1"}, {name: "moves", short: "-n 1"}, {name: "soak"}, {name: "fuzz"},
		},
		ledger: ledger, seed: "1", isCurrent: func(_ kind, commit string) bool { return commit == "new" },
		run: func(ctx context.Context, k kind) error {
			switch ran = append(ran, k.name); {
			case ctx == first && k.name == "disk":
				record(k.name, "new", "**1 violations**: not ok")
				return errors.New("exit status 1")
			case ctx == first && k.name == "moves":
				interrupt()
				return ctx.Err()
			}
			record(k.name, "new", "ok")
			return nil
		},
	}
	var out strings.Builder
	err := check.check(first, &out)
	const want = "kill day new 0 passed disk day old 1 FAILED at new moves 0 never run soak day old 0 passed with older code"
	if got := strings.Join(strings.Fields(out.String()), " "); err == nil || !strings.Contains(got, want) {
		t.Errorf("got %v and\n%s", err, &out)
	}
	if err := check.check(t.Context(), &out); err != nil || !slices.Equal(ran, []string{"kill", "disk", "moves", "disk", "moves"}) {
		t.Errorf("ran %v: %v", ran, err)
	}
	if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), "disk day new 1 passed") {
		t.Errorf("the list hides a failure:\n%s", &out)
	}
	check.isCurrent = func(kind, string) bool { return false }
	if err := check.check(t.Context(), &out); err == nil {
		t.Error("the check passed, although the code changed while it ran")
	}
	check.kinds = append(check.kinds, kind{name: "kill+1", short: "-n 1"}, kind{name: "kill-all", short: "-n 1"})
	check.only, ran = []string{"kill"}, nil
	if _ = check.check(t.Context(), &out); !slices.Equal(ran, []string{"kill", "kill+1"}) {
		t.Errorf("selecting a kind ran %v, want it with each of its seeds", ran)
	}
	check.only = []string{"soak"}
	if err := check.check(t.Context(), &out); err == nil {
		t.Error("a kind without a short form was accepted")
	}
}

func TestEachReleaseHasItsOwnSeed(t *testing.T) {
	seeds := []string{releaseSeed("0.2.0-rc.1"), releaseSeed("0.2.0"), releaseSeed("0.2.1")}
	if len(slices.Compact(slices.Sorted(slices.Values(seeds)))) != len(seeds) {
		t.Errorf("got %v", seeds)
	}
	for _, seed := range seeds {
		if n, err := strconv.Atoi(seed); err != nil || n%3 != 0 {
			t.Errorf("got %s, want a multiple of three", seed)
		}
	}
	if got := releaseSeed("0.2.0-dev"); got != seeds[1] {
		t.Errorf("got %s during development, and %s for the release", got, seeds[1])
	}
}
