package native

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

// TestCache runs every cache, counter and watch call of the Python client.
func TestCache(t *testing.T) {
	s := suite.server
	cmd := exec.CommandContext(t.Context(), python(), filepath.Join(harness.ModuleDir(), "native", "python", "cache.py"),
		s.ListenerAddr("native"), s.ListenerAddr("api"), s.token, s.apiToken, s.devFile("ca.pem"), s.uniqueStreamName(t))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
