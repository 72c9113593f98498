package fuzz

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

func TestParseTargets(t *testing.T) {
	got, err := parseTargets([]byte("./log FuzzSnapshot log/producers_test.go\n./log/recordbatch FuzzZstd log/recordbatch/fuzz_test.go\n"))
	if err != nil || len(got) != 2 || got[0].id() != "log.FuzzSnapshot" || got[1].id() != "log/recordbatch.FuzzZstd" {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, bad := range []string{"", "./log FuzzSnapshot\n", "./log FuzzSnapshot broker/x_test.go\n"} {
		if _, err := parseTargets([]byte(bad)); err == nil {
			t.Errorf("%q parses", bad)
		}
	}
}

func TestParseFuzzOutput(t *testing.T) {
	const out = `fuzz: elapsed: 0s, gathering baseline coverage: 0/61 completed
fuzz: elapsed: 1s, gathering baseline coverage: 61/61 completed, now fuzzing with 2 workers
fuzz: elapsed: 3s, execs: 103 (34/sec), new interesting: 0 (total: 61)
fuzz: elapsed: 1m10s, execs: 222222 (3174/sec), new interesting: 2 (total: 63)
PASS
ok  	github.com/felixlog/felix/log	70.011s
`
	if got := parseFuzzOutput(out); got.Elapsed != 70*time.Second || got.Execs != 222222 {
		t.Errorf("got %+v", got)
	}
	if got := parseFuzzOutput("ok\n"); got.Elapsed != 0 || got.Execs != 0 {
		t.Errorf("without progress: %+v", got)
	}
	failed := "--- FAIL: FuzzX (0.10s)\n    --- FAIL: FuzzX (0.00s)\n    \n    Failing input written to testdata/fuzz/FuzzX/12ab\n    To re-run:\n"
	if got := failureSummary(failed, os.ErrInvalid); got != "Failing input written to testdata/fuzz/FuzzX/12ab" {
		t.Error(got)
	}
	if got := failureSummary("# x\nvet: y\nFAIL\tx/log [build failed]\n",
		os.ErrInvalid); got != "FAIL x/log [build failed]" {
		t.Error(got)
	}
	const late = "fuzz: elapsed: 2s, execs: 26718 (12754/sec), new interesting: 0 (total: 75)\n" +
		"--- FAIL: FuzzRecords (2.15s)\n    context deadline exceeded\nFAIL\nexit status 1\nFAIL\tx 2.158s\n"
	if !isSpuriousDeadline(late) {
		t.Error("spurious deadline treated as a failure")
	}
	for _, out := range []string{
		failed, "panic: x\n" + late,
		strings.ReplaceAll(late, "    context", "    x_test.go:1: context"), failed + late, "",
	} {
		if isSpuriousDeadline(out) {
			t.Errorf("failure treated as a spurious deadline:\n%s", out)
		}
	}
	if got := failureSummary("panic\n", os.ErrInvalid); got != os.ErrInvalid.Error() {
		t.Error(got)
	}
}

func TestSkipsTargetsAlreadyFuzzed(t *testing.T) {
	ledger := []fuzzRun{
		{Target: "a.FuzzX", CodeHash: "11111111", Elapsed: 6 * time.Minute},
		{Target: "a.FuzzX", CodeHash: "22222222", Elapsed: 9 * time.Minute},
		{Target: "a.FuzzX", CodeHash: "11111111", Elapsed: 4 * time.Minute},
		{Target: "a.FuzzY", CodeHash: "11111111", Elapsed: time.Hour},
	}
	for _, tt := range []struct {
		name     string
		codeHash string
		total    int
		done     []fuzzRun
		want     bool
	}{
		{"no target total", "11111111", 0, nil, false},
		{"enough over rows", "11111111", 10, nil, true},
		{"not enough", "11111111", 11, nil, false},
		{"other code", "22222222", 10, nil, false},
		{"no row", "33333333", 1, nil, false},
		{"interrupted after it", "33333333", 0, []fuzzRun{{Target: "a.FuzzX", CodeHash: "33333333"}}, true},
		{"interrupted, then changed", "33333333", 0, []fuzzRun{{Target: "a.FuzzX", CodeHash: "22222222"}}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := &runner{o: campaign.Options{TargetTotal: tt.total}, done: tt.done}
			if why := f.skipReason("a.FuzzX", tt.codeHash, ledger); (why != "") != tt.want {
				t.Errorf("got %q", why)
			}
		})
	}
}

func TestStateRoundTrip(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out", "fuzz-1.json")
	f := &runner{path: path, done: []fuzzRun{{
		Target: "a.FuzzX", CodeHash: "11111111", Elapsed: time.Minute, Execs: 3,
		Failure: "x",
	}}}
	if err := f.save(); err != nil {
		t.Fatal(err)
	}
	again := &runner{path: path}
	if err := again.load(); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(again.done, f.done) {
		t.Errorf("got %+v\nwant %+v", again.done, f.done)
	}
}
