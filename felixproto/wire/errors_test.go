package wire

import (
	"errors"
	"testing"
)

func TestFaultNames(t *testing.T) {
	seen := map[string]bool{}
	for f := range faultCount {
		if seen[f.String()] || f.String() == "" || faultTexts[f] == "" {
			t.Errorf("fault %d has the name %q", f, f)
		}
		seen[f.String()] = true
	}
	err := &DecodeError{Fault: FaultMissing, Type: "auth", Field: "token"}
	if got := err.Error(); got != "wire: auth: missing field: token" {
		t.Errorf("text %q", got)
	}
}

// mustDecodeError returns the DecodeError in err, or fails the test.
func mustDecodeError(tb testing.TB, err error) *DecodeError {
	tb.Helper()
	var de *DecodeError
	if !errors.As(err, &de) {
		tb.Fatalf("got %T (%v), want a DecodeError", err, err)
	}
	return de
}
