package testutil

import (
	"flag"
	"os"
	"os/exec"
	"strings"
	"testing"
)

const transportVariable = "FELIX_TEST_TRANSPORT"

// OverTCP reports whether tests of the native protocol use TCP instead of QUIC. To select TCP, set
// FELIX_TEST_TRANSPORT=tcp.
func OverTCP() bool { return os.Getenv(transportVariable) == "tcp" }

// RequireQUIC skips a test that does not apply to TCP.
func RequireQUIC(t testing.TB) {
	t.Helper()
	if OverTCP() {
		t.Skip("the test is specific to QUIC")
	}
}

// RerunOverTCP runs the package's tests over TCP at their smaller sizes, except those that match the pattern skip. They
// run in a child process, concurrently with the remaining tests.
func RerunOverTCP(t *testing.T, skip string) {
	t.Helper()
	RequireQUIC(t)
	args := []string{"-test.short", "-test.skip=" + skip}
	for _, name := range []string{"test.shuffle", "test.timeout", "test.cpu"} { // the race detector needs one CPU
		args = append(args, "-"+name+"="+flag.Lookup(name).Value.String())
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], args...) //nolint:gosec // the test binary itself
	cmd.Env = append(os.Environ(), transportVariable+"=tcp")
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Parallel()
	if err := cmd.Wait(); err != nil {
		t.Errorf("with %s=tcp: %v\n%s", transportVariable, err, &out)
	}
}
