package ctl

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/queuecmd"
)

func TestJobSearchDecodesSchemasAndCanBeContinued(t *testing.T) {
	c := newServer(t).configFlag()
	run := runner(t, c)
	run(cli.ExitOK, "schema register orders-value "+schemaFile(t, "s.avsc", itemSchema))
	run(cli.ExitOK, "topic create orders --partitions 1")
	expectRun(t, cli.ExitOK, `{"n":1}`+"\n"+`{"n":2}`+"\n", []string{"produce", "orders", "--schema", "orders-value", c})
	expectRun(t, cli.ExitOK, `{"n":2}`+"\ntext\n", []string{"produce", "orders", c})
	run(cli.ExitOK, "queue poll orders q")
	run(cli.ExitOK, "queue reject orders q 0:0 --error declined")
	expect := func(flags, want string, texts ...string) {
		t.Helper()
		var offsets []int64
		for _, j := range decode[[]queuecmd.JobInfoRow](t, run(cli.ExitOK, "queue jobs orders q --json "+flags, texts...)) {
			offsets = append(offsets, j.Offset)
		}
		if fmt.Sprint(offsets) != want {
			t.Errorf("%s: got %v, want %s", flags, offsets, want)
		}
	}
	expect("--filter value.n=2", "[1 2]", "1 job could not be decoded")
	expect("--filter value.n=2 --include-undecoded", "[1 2 3]")
	expect("--filter value.n=2 --limit 1", "[1]", "continue it with --from 0:2")
	expect("--filter value.n=2 --from 0:2", "[2]")
	expect("--filter error='declined'", "[0]")
	run(cli.ExitOK, "queue dead-letters orders q --filter value.n=1", "0:0", "declined")
	run(cli.ExitOK, "queue dead-letters orders q --filter value.n=2 --json", "[]")
	run(cli.ExitUsage, "queue jobs orders q --filter customer=1", "position 1", "id, error")
	run(cli.ExitUsage, "queue jobs orders q --from 0:1", "require --filter")
	run(cli.ExitUsage, "queue jobs orders q --filter key=1 --from 1:0", "the topic has 1")
	run(cli.ExitUsage, "consume orders --filter error=1", "position 1")
}
