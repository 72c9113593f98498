package command

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestInitSubcommands(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "config")
	for _, step := range []struct {
		args   string
		status int
		output string
	}{
		{"renew", ExitFailure, "controllers.txt does not exist"},
		{"list", ExitFailure, "no such file"},
		{"a@10.0.0.1 b@10.0.0.2", ExitOK, "Copy"},
		{"", ExitOK, "Wrote the certificates in " + dir + "/b"},
		{"renew --san felix.example.com", ExitOK, "without a restart"},
		{"list", ExitOK, "felix.example.com"},
		{"replace-ca peer", ExitUsage, "add, switch or retire"},
		{"replace-ca server add", ExitOK, "felix init replace-ca server switch --dir " + dir},
		{"list", ExitOK, "the server CA is being replaced"},
		{"replace-ca server retire", ExitFailure, "the next step is felix init replace-ca server switch"},
		{"replace-ca server switch", ExitOK, "felix init replace-ca server retire"},
		{"replace-ca server retire", ExitOK, "to every client"},
		{"replace-ca server retire", ExitOK, "nothing was changed"},
		{"set-address", ExitUsage, "name one node"},
		{"set-address b@10.0.0.22", ExitOK, "b now has the address 10.0.0.22"},
	} {
		var out strings.Builder
		args := strings.Fields("init " + step.args + " --dir " + dir)
		status := Main(t.Context(), Process{Args: args, Out: &out, Err: &out}, Server{})
		if status != step.status || !strings.Contains(out.String(), step.output) {
			t.Fatalf("%s: got status %d, want %d and %q:\n%s", step.args, status, step.status, step.output, &out)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "node-1")); err == nil {
		t.Error("felix init without arguments has added its default node to a cluster")
	}
}
