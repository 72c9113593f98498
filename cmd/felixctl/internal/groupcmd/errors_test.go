package groupcmd

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestGroupErrorExitStatus(t *testing.T) {
	for _, tt := range []struct {
		err  error
		want int
	}{
		{kerr.GroupIDNotFound, cli.ExitNotFound},
		{kerr.NonEmptyGroup, cli.ExitRejected},
		{kerr.UnknownMemberID, cli.ExitRejected},
		{errors.New("x"), cli.ExitFailure},
	} {
		if got := cli.ExitStatusOf(kafka.Wrap("x", tt.err, "")); got != tt.want {
			t.Errorf("%v: got %d, want %d", tt.err, got, tt.want)
		}
	}
}
