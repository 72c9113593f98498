package recordio

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestOversizedInputIsRejected(t *testing.T) {
	for _, tt := range []struct {
		name, in string
		whole    bool
		status   int
	}{
		{"whole", "12345678", true, cli.ExitOK},
		{"line", "12345678\n1", false, cli.ExitOK},
		{"whole_too_large", "123456789", true, cli.ExitUsage},
		{"line_too_large", "1\n123456789\n", false, cli.ExitUsage},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := &cli.App{Proc: cli.Process{In: strings.NewReader(tt.in)}}
			err := (&InputFlags{MaxRecordBytes: 8, Whole: tt.whole}).EachRecord(t.Context(), a, nil,
				func([]byte, bool) error { return nil })
			if status := cli.ExitStatusOf(err); err != nil && status != tt.status ||
				(err == nil) != (tt.status == cli.ExitOK) {
				t.Errorf("got %v, want status %d", err, tt.status)
			}
		})
	}
}
