package goclient

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

// go mod tidy also follows the tests of every package that the client imports.
func TestApplicationDownloadsFewModules(t *testing.T) {
	const (
		maxModules = 20
		program    = `package main; import _ "github.com/felixlog/felix/client"; func main() {}`
		script     = `echo "$1" >main.go && go mod init example.com/shop &&
			go mod edit -replace github.com/felixlog/felix="$2" && go mod tidy`
	)
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script, "sh", program, filepath.Dir(harness.ModuleDir()))
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	sums, err := os.ReadFile(filepath.Join(cmd.Dir, "go.sum"))
	archives := regexp.MustCompile(`(?m)^\S+ [^/ ]+ `).FindAllString(string(sums), -1) // not the go.mod lines
	if err != nil || len(archives) == 0 || len(archives) > maxModules {
		t.Errorf("got %d modules, want at most %d: %q, %v", len(archives), maxModules, archives, err)
	}
}
