package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/kafka"
)

func TestContextIsNotBlamedForAnUnavailablePartition(t *testing.T) {
	a := &App{contextHint: "the context may be outdated"}
	for err, want := range map[error]bool{
		UnreachableErrorf("cannot reach the server"):        true,
		fmt.Errorf("partition 1: %w", kafka.ErrUnavailable): false,
	} {
		if got := a.AddSettingsHint(err); strings.Contains(got.Error(), a.contextHint) != want {
			t.Errorf("got %q, want the hint: %v", got, want)
		}
	}
}
