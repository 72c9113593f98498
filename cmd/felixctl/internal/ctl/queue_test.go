package ctl

import (
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestQueueCommands(t *testing.T) {
	c, _ := startDevNode(t)
	queue := func(command string, args ...string) []string {
		return append([]string{"queue", command, "emails", "senders", c}, args...)
	}
	expectRun(t, cli.ExitOK, "", []string{"stream", "create", "emails", c})
	expectRun(t, cli.ExitOK, "", []string{"pub", "emails", "hello", c})
	expectRun(t, cli.ExitNotFound, "", queue("describe"))
	expectRun(t, cli.ExitNotFound, "", queue("dead-letters"))
	expectRun(t, cli.ExitOK, "", queue("poll"), "0:0  1", "hello", "this creates it")
	expectRun(t, cli.ExitOK, "", []string{"queue", "ls", c}, "emails  senders  1")
	expectRun(t, cli.ExitOK, "", queue("set", "--max-attempts=9", "--visibility=1m"), "9, set on this queue", "1m0s")
	expectRun(t, cli.ExitOK, "", queue("set", "--max-attempts=default"), "5, node default", "1m0s")
	expectRun(t, cli.ExitOK, "", queue("set", "--dead-letter-topic=dlq.jobs"), "dlq.jobs, set on this queue")
	expectRun(t, cli.ExitOK, "", queue("set", "--dead-letter-topic=default"), "none, node default")
	expectRun(t, cli.ExitUsage, "", queue("set", "--backoff=soon"))
	expectRun(t, cli.ExitOK, "", queue("nack", "0:0"))
	expectRun(t, cli.ExitOK, "", queue("poll"), "0:0  2")
	expectRun(t, cli.ExitRejected, "", queue("reject", "0:0", "--attempt=1"))
	expectRun(t, cli.ExitOK, "", queue("reject", "0:0"))
	expectRun(t, cli.ExitOK, "", queue("dead-letters"), "0:0")
	expectRun(t, cli.ExitOK, "", queue("redrive", "0:0"))
	expectRun(t, cli.ExitRejected, "", queue("discard", "0:0"))
	expectRun(t, cli.ExitUsage, "", queue("ack", "0"))
	expectRun(t, cli.ExitOK, "", queue("ack", "0:0"))
	expectRun(t, cli.ExitOK, "", queue("describe"), "DEAD-LETTERS")
	expectRun(t, cli.ExitOK, "", queue("seek", "earliest", "--yes"))
	expectRun(t, cli.ExitOK, "", queue("poll"), "0:0  1")
	expectRun(t, cli.ExitUsage, "", queue("seek", "0:0", "soon", "--yes"))
	expectRun(t, cli.ExitOK, "", queue("seek", "latest", "0:0", "--yes"))
	expectRun(t, cli.ExitOK, "", queue("poll"), "0:0  1")
	expectRun(t, cli.ExitUsage, "", queue("delete"))
	expectRun(t, cli.ExitOK, "", queue("delete", "--yes"))
	expectRun(t, cli.ExitNotFound, "", queue("delete", "--yes"))
}

func TestFirstPollCreatesQueueOnEveryShard(t *testing.T) {
	t.Parallel()
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitOK, "topic create jobs --partitions 2")
	run(cli.ExitOK, "produce jobs a --partition 0")
	run(cli.ExitOK, "produce jobs b --partition 1")
	run(cli.ExitOK, "queue poll jobs workers")
	run(cli.ExitOK, "queue ls", "workers  2")
}
