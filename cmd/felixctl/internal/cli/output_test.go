package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"
)

// TestProgress checks that progress messages are rate limited and appear only when standard error is a terminal and
// standard output is not.
func TestProgress(t *testing.T) {
	for _, tt := range []struct {
		name     string
		err, out bool
		json     bool
		since    time.Duration
		want     string
	}{
		{"terminal", true, false, false, time.Hour, "7 so far\n"},
		{"rate_limited", true, false, false, 0, ""},
		{"script", false, false, false, time.Hour, ""},
		{"data_on_terminal", true, true, false, time.Hour, ""},
		{"json_output", true, false, true, time.Hour, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var errs bytes.Buffer
			a := &App{
				Proc:     Process{Err: &errs, ErrTerminal: tt.err, OutTerminal: tt.out},
				Settings: Settings{asJSON: tt.json},
			}
			lastProgress := time.Now().Add(-tt.since)
			a.Progressf(&lastProgress, "%d so far", 7)
			a.Progressf(&lastProgress, "%d so far", 8)
			if errs.String() != tt.want {
				t.Errorf("got %q, want %q", errs.String(), tt.want)
			}
		})
	}
}

// TestAlignColumns checks that column widths carry over between calls and grow for wider cells.
func TestAlignColumns(t *testing.T) {
	widths := make([]int, 3)
	got := string(alignColumns(widths, [][]string{{"NAME", "N", "REST"}, {"ä", "10", ""}, {"a\tb", "1", "x"}}))
	if want := "NAME  N   REST\nä     10\na\\tb  1   x\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, want := string(alignColumns(widths, [][]string{{"longer", "1", "x"}, {"s", "1", "x"}})), "longer  1   x\ns       1   x\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestIsTerminal(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = null.Close() }()
	if IsTerminal(file) || IsTerminal(null) {
		t.Error("IsTerminal returned true for a regular file or the null device")
	}
	if runtime.GOOS != "linux" {
		return // on macOS, /dev/ptmx is not a terminal until its other end is opened
	}
	if terminal, err := os.Open("/dev/ptmx"); err == nil { // not available on every system
		defer func() { _ = terminal.Close() }()
		if !IsTerminal(terminal) {
			t.Error("IsTerminal returned false for a terminal")
		}
	}
}
