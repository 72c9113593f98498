package ctl

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/server/servertest"
)

func TestRemoveController(t *testing.T) {
	nodes := servertest.StartCluster(t, 3).Nodes
	c := "--config=" + nodes[0].FelixctlConfig()
	nodes[2].Kill()
	// If an election interrupts the removal, its retry finds the member gone.
	var out strings.Builder
	status := Main(t.Context(), cli.Process{Args: []string{"controller", "rm", "node-3", "--yes", c}, Out: &out, Err: &out})
	if status != cli.ExitOK && status != cli.ExitNotFound {
		t.Fatalf("status %d: %s", status, &out)
	}
	if list := decode[[]any](t, expectRun(t, cli.ExitOK, "", []string{"controller", "ls", "--json", c})); len(list) != 2 {
		t.Errorf("controllers: %v", list)
	}
}
