package campaign

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

func TestLedgerHasOnlyRelativePaths(t *testing.T) {
	t.Setenv("PEER", "")
	o := Options{Ledger: filepath.Join(t.TempDir(), "LEDGER.md"), Out: "/mnt/disk/out"}
	violation := harness.ModuleDir() + `/campaign/out/a ["/mnt/disk/out/b"] ` + filepath.Join(os.TempDir(), "c")
	if err := AppendLedger(o, Result{Violations: []string{violation}}); err != nil {
		t.Fatal(err)
	}
	const want = `: compat/campaign/out/a ["out/b"] c |`
	if page, err := os.ReadFile(o.Ledger); err != nil || !strings.Contains(string(page), want) {
		t.Errorf("got %q, %v; want %q", page, err, want)
	}
}

func TestLedgerHasNoPathsOfGoOrTheHomeDirectory(t *testing.T) {
	t.Setenv("GOMODCACHE", "/mnt/go/mod")
	t.Setenv("HOME", "/dev/null/ann") // go cannot create its directories there
	const text = "/mnt/go/mod/time.go is beneath (/mnt/go/mod); see /dev/null/ann/log, /dev/null/anna and GET /v1/nodes"
	const want = "GOMODCACHE/time.go is beneath (GOMODCACHE); see ~/log, /dev/null/anna and GET /v1/nodes"
	if got := relativePaths(text, Options{}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
