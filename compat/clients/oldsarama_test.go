package clients

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

// Sarama 1.38 commits with OffsetCommit v1, and reports no error if the server rejects that.
func TestOldSaramaResumesAtItsOffset(t *testing.T) {
	if suite.server.Kind() != harness.Felix {
		t.Skip("Kafka 4 does not support OffsetCommit v1")
	}
	run := func(args ...string) string {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), toolTimeout)
		defer cancel()
		program := filepath.Join(harness.ModuleDir(), "bin", "oldsarama")
		cmd := exec.CommandContext(ctx, program, append([]string{suite.addr, "clients.old-sarama"}, args...)...)
		cmd.Stderr = t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v", args[0], err)
		}
		return strings.TrimSpace(string(out))
	}
	run("create")
	run("produce", "first", "second")
	for _, want := range []string{"first", "second"} {
		if got := run("consume"); got != want {
			t.Fatalf("a new member started at %q, want %q", got, want)
		}
	}
}
