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
