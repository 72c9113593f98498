package ctl

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// @ checks that a deletion prompts on a terminal, proceeds only if confirmed, and requires --yes without a terminal.
func TestConfirmation(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", c})
	for _, tt := range []struct {
		name, reply string
		in, out     bool
		status      int
		stderr      string
	}{
		{"no", "n\n", true, true, exitFailure, "not confirmed; nothing was changed"},
		{"empty", "\n", true, true, exitFailure, "not confirmed"},
		{"end", "", true, true, exitFailure, "not confirmed"},
		{"other", "orders\n", true, true, exitFailure, "not confirmed"},
		{"no_terminal_in", "y\n", false, true, exitUsage, "say --yes"},
		{"no_terminal_out", "y\n", true, false, exitUsage, "say --yes"},
		{"yes", "y\n", true, true, exitOK, "Permanently delete stream orders and its records (1 shard)? [y/N]"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out, errs bytes.Buffer
			status := Main(t.Context(), Process{
				Args: []string{"stream", "rm", "orders", c}, In: strings.NewReader(tt.reply), Out: &out, Err: &errs, InTerminal: tt.in, OutTerminal: tt.out,
			})
			if status != tt.status || !strings.Contains(errs.String(), tt.stderr) {
				t.Errorf("got status %d, %q, want %d and %q", status, errs.String(), tt.status, tt.stderr)
			}
			if (out.Len() > 0) != (tt.status == exitOK) {
				t.Errorf("got %q on standard output", out.String())
			}
		})
	}
	expectRun(t, exitNotFound, "", []string{"stream", "info", "orders", c})
}

// @ checks that progress messages are rate limited and appear only when standard error is a terminal and standard
// output is not.
func TestProgress(t *testing.T) {
	for _, tt := range []struct {
		name     string
		err, out bool
		json     bool
		since    time.Duration
		want     string
	}{
		{"person", true, false, false, time.Hour, "7 so far\n"},
		{"soon", true, false, false, 0, ""},
		{"script", false, false, false, time.Hour, ""},
		{"data_on_terminal", true, true, false, time.Hour, ""},
		{"program", true, false, true, time.Hour, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var errs bytes.Buffer
			a := &app{proc: Process{Err: &errs, ErrTerminal: tt.err, OutTerminal: tt.out}, settings: settings{asJSON: tt.json}}
			lastProgress := time.Now().Add(-tt.since)
			a.progressf(&lastProgress, "%d so far", 7)
			a.progressf(&lastProgress, "%d so far", 8)
			if errs.String() != tt.want {
				t.Errorf("got %q, want %q", errs.String(), tt.want)
			}
		})
	}
}

// @ checks that sub without --from prints a notice on a terminal that it skips existing records.
func TestSubPrintsWaitingNotice(t *testing.T) {
	c, _ := startFullNode(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", c})
	expectRun(t, exitOK, "", []string{"pub", "orders", "old", c})
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	errs, out, status := newSyncBuffer(), newSyncBuffer(), make(chan int, 1)
	go func() {
		status <- Main(ctx, Process{Args: []string{"sub", "orders", c}, Out: out, Err: errs, ErrTerminal: true})
	}()
	errs.wait(t, "waiting for new records; use --from earliest to read existing records\n")
	expectRun(t, exitOK, "", []string{"pub", "orders", "new", c})
	out.wait(t, "new\n")
	interrupt()
	if got := <-status; got != exitOK || out.String() != "new\n" {
		t.Errorf("got status %d, %q", got, out)
	}
}

// @ checks that column widths carry over between calls and grow for wider cells.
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

// @ checks that control characters in server errors are escaped on a terminal and in JSON, but not in a file.
func TestServerMessagesAreEscaped(t *testing.T) {
	flags := fakeAPI(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusConflict)
		_, _ = io.WriteString(w, `{"code":"exists","message":"gone\u001b[2J\u009b1m"}`)
	})
	for _, tt := range []struct {
		name     string
		terminal bool
		flag     string
		want     string
	}{
		{"terminal", true, "-o=table", `gone\x1b[2J\u009b1m`},
		{"file", false, "-o=table", "gone\x1b[2J\u009b1m"},
		{"json", true, "-o=json", `gone\u001b[2J\u009b1m`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out, errs bytes.Buffer
			args := append([]string{"stream", "ls", tt.flag}, flags...)
			status := Main(t.Context(), Process{Args: args, Out: &out, Err: &errs, ErrTerminal: tt.terminal})
			if status != exitRejected || !strings.Contains(errs.String(), tt.want) || !strings.HasSuffix(errs.String(), "\n") {
				t.Errorf("got status %d, %q, want %q", status, errs.String(), tt.want)
			}
		})
	}
}

func TestOversizedInputIsRejected(t *testing.T) {
	for _, tt := range []struct {
		name, in string
		whole    bool
		status   int
	}{
		{"whole", "12345678", true, exitOK},
		{"line", "12345678\n1", false, exitOK},
		{"whole_too_large", "123456789", true, exitUsage},
		{"line_too_large", "1\n123456789\n", false, exitUsage},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := &app{proc: Process{In: strings.NewReader(tt.in)}}
			err := a.eachRecord(t.Context(), &inputFlags{maxRecordBytes: 8, whole: tt.whole}, nil, func([]byte, bool) error { return nil })
			if status := exitStatusOf(err); err != nil && status != tt.status || (err == nil) != (tt.status == exitOK) {
				t.Errorf("got %v, want status %d", err, tt.status)
			}
		})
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
	if terminal, err := os.Open("/dev/ptmx"); err == nil { // not available on every system
		defer func() { _ = terminal.Close() }()
		if !IsTerminal(terminal) {
			t.Error("IsTerminal returned false for a terminal")
		}
	}
}
