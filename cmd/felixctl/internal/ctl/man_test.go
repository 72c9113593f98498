package ctl

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestManPages(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man1")
	expectRun(t, cli.ExitUsage, "", []string{"man"}, "--out-dir is required")
	got := decode[struct{ Pages int }](t, expectRun(t, cli.ExitOK, "", []string{"man", "--out-dir", dir, "--json"}))
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != got.Pages || got.Pages < 30 {
		t.Fatalf("got %d files, %d pages, %v", len(files), got.Pages, err)
	}
	page, err := os.ReadFile(filepath.Join(dir, "felixctl-topic-create.1"))
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{`.TH "FELIXCTL\-TOPIC\-CREATE" "1"`, ".SH EXIT STATUS", `\-\-shards`, ".BR felixctl\\-topic (1)"} {
		if !strings.Contains(string(page), part) {
			t.Errorf("no %q in the page", part)
		}
	}
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, ".") &&
			!slices.Contains([]string{".TH", ".SH", ".B", ".BR", ".TP", ".nf", ".fi"}, strings.Fields(line)[0]) {
			t.Errorf("troff would interpret this text line as a request: %q", line)
		}
	}
	expectRun(t, cli.ExitUsage, "", []string{"man", "--out-dir", filepath.Join(dir, "felixctl.1", "x")}, "--out-dir")
}
