package command

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestCommandsThatOnlyReadAreRecognized(t *testing.T) {
	for args, want := range map[string]bool{
		"log inspect d": true, "log verify": true, "init --dir d ls": true, "log repair --dry-run": true,
		"serve --print-config": true, "serve": false, "log repair": false, "init renew": false,
	} {
		cmd, rest, err := newRootCommand(Process{}, Server{}).Find(strings.Fields(args))
		testutil.Must(t, err)
		testutil.Must(t, cmd.ParseFlags(rest))
		if got := onlyReads(cmd); got != want {
			t.Errorf("felix %s: got %v, want %v", args, got, want)
		}
	}
}
