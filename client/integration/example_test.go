package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

// TestExamples builds the examples of the package's documentation into a program, and runs it against a node.
func TestExamples(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	source := strings.Replace(testutil.ReadFile(t, "../example_test.go"), "package client_test", "package main", 1)
	calls := regexp.MustCompile(`(?m)^func (Example\w*\(\))`).FindAllStringSubmatch(source, -1)
	source += "\nfunc main() {\n"
	for _, call := range calls {
		source += call[1] + "\n"
	}
	dir := t.TempDir()
	program := filepath.Join(dir, "examples")
	must(t, os.WriteFile(program+".go", []byte(source+"}\n"), 0o600))
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, program+".go").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	run := exec.CommandContext(testContext(t), program)
	run.Dir, run.Env = dir, []string{"FELIX_CLI_CONFIG=" + startServer(t).FelixctlConfig()}
	out, err := run.CombinedOutput()
	want := regexp.MustCompile(`^read paid\n.*no context "production".*\nclicks has 4 partitions\norders has 3 partitions\n` +
		`published\nstored once\ncustomer-7 has paid\nshipping for customer-7\nstopped at \S+\n` +
		`handled paid\npaid at 2.*\npacking for customer-7\nthe theme is dark\n` +
		`keys to store: 1 with the position \S+\nthe status is paid\nthis writer won\n` +
		`nightly is due at 2.*\nnightly closes the day\ndeleted: true\n$`)
	if err != nil || !want.Match(out) {
		t.Errorf("got %v and the output:\n%s", err, out)
	}
}
