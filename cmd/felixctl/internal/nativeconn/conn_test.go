package nativeconn

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// TestOutcomeUnknown checks that a write with an unknown outcome is not reported as rejected.
func TestOutcomeUnknown(t *testing.T) {
	n := &Conn{App: &cli.App{}}
	for _, code := range []client.Code{client.CodeUnacknowledged, client.CodeQuorumTimeout, client.CodeInternal} {
		err := n.WrapError(t.Context(), "publish to orders",
			&client.Error{Code: code, Class: client.ClassOutcomeUnknown, Message: "no response from the replicas"})
		if got := err.Error(); cli.ExitStatusOf(err) != cli.ExitFailure ||
			!strings.Contains(got, "may have been stored") || !strings.Contains(got, "no response from the replicas") {
			t.Errorf("%s: got status %d, %q", code, cli.ExitStatusOf(err), got)
		}
	}
	gone := errors.Join(client.ErrOutcomeUnknown,
		&client.ConnectionError{Addr: "127.0.0.1:1", Err: io.ErrUnexpectedEOF})
	if err := n.WrapError(t.Context(), "publish to orders", gone); cli.ExitStatusOf(err) != cli.ExitUnreachable ||
		!strings.Contains(err.Error(), "may have been stored") {
		t.Errorf("a lost connection: got status %d, %q", cli.ExitStatusOf(err), err)
	}
	rejected := n.WrapError(t.Context(), "publish to orders",
		&client.Error{Code: client.CodeQuorumTimeout, Class: client.ClassRetry, Message: "too few replicas"})
	if cli.ExitStatusOf(rejected) != cli.ExitRejected || strings.Contains(rejected.Error(), "may have been stored") {
		t.Errorf("rejected write: got status %d, %q", cli.ExitStatusOf(rejected), rejected)
	}
}
