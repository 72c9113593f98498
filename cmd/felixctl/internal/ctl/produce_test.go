package ctl

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/cmd/felixctl/internal/topiccmd"
	"github.com/felixlog/felix/internal/testutil"
)

// feed writes lines to a command's input pipe and blocks until the command has read them.
func feed(t *testing.T, w io.Writer, lines string) {
	t.Helper()
	if _, err := io.WriteString(w, lines); err != nil {
		t.Fatal(err)
	}
}

func TestProduceTimesOutDuringOutage(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	s := newServer(t)
	in, feeder := io.Pipe()
	defer feeder.Close()
	c := startCommand(t, in, "produce", "orders", "--timeout", "2s", s.brokersFlag())
	feed(t, feeder, "one\n")
	c.waitForRecord("orders", s)
	s.Stop()
	feed(t, feeder, "two\nthree\n")
	c.wait(cli.ExitUnreachable, "the server at "+s.Addrs().Kafka+" is unreachable", "retrying",
		"2 records to orders not acknowledged within 2s")
	if !strings.Contains(c.out.String(), "1 record to orders") {
		t.Errorf("got %q, want a summary of the acknowledged record", c.out)
	}
}

// waitForRecord blocks until topic contains a record.
func (c *backgroundCommand) waitForRecord(topic string, s *testServer) {
	c.t.Helper()
	expectRun(c.t, cli.ExitOK, "", []string{"topic", "create", topic, "--if-not-exists", s.brokersFlag()})
	expectRun(c.t, cli.ExitOK, "", []string{"consume", topic, "-c", "1", s.brokersFlag()})
}

func TestProduceResumesAfterRestart(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	in, feeder := io.Pipe()
	c := startCommand(t, in, "produce", "orders", s.brokersFlag())
	feed(t, feeder, "one\n")
	c.waitForRecord("orders", s)
	s.Stop()
	feed(t, feeder, "two\n")
	c.err.wait(t, "is unreachable")
	s.Restart()
	c.err.wait(t, "reconnected to the server")
	feeder.Close()
	c.wait(cli.ExitOK)
	expectRun(t, cli.ExitOK, "", []string{"consume", "orders", "--exit", s.brokersFlag()}, "one\ntwo\n")
}

func TestProduceInterrupted(t *testing.T) {
	s := newServer(t)
	in, feeder := io.Pipe()
	defer feeder.Close()
	c := startCommand(t, in, "produce", "orders", s.brokersFlag())
	feed(t, feeder, "one\n")
	c.waitForRecord("orders", s)
	c.interrupt() // the input is still open
	c.wait(cli.ExitInterrupted, "interrupted: 1 record acknowledged")
	if !strings.Contains(c.out.String(), "1 record to orders\n  partition 0: offset 0") {
		t.Errorf("got %q, want a summary of the acknowledged record", c.out)
	}
}

func TestProduceInterruptedDuringOutage(t *testing.T) {
	s := newServer(t)
	in, feeder := io.Pipe()
	defer feeder.Close()
	c := startCommand(t, in, "produce", "orders", "--timeout", "5m", s.brokersFlag())
	feed(t, feeder, "one\n")
	c.waitForRecord("orders", s)
	s.Stop()
	feed(t, feeder, "two\n")
	c.err.wait(t, "is unreachable")
	c.interrupt()
	c.wait(cli.ExitInterrupted, "interrupted: 1 record acknowledged, 1 not acknowledged")
}

// removeSegment deletes a middle segment of the only shard under dir, so that its log fails to open.
func removeSegment(t *testing.T, dir string) {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "shards", "*", "*", "*.log"))
	if err != nil || len(logs) < 3 {
		t.Fatalf("got segments %v (%v), want several", logs, err)
	}
	if err := os.Remove(logs[1]); err != nil {
		t.Fatal(err)
	}
}

func TestFailedPartitionIsShown(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	s := newServer(t)
	expectRun(t, cli.ExitOK, "",
		[]string{"topic", "create", "orders", "-p", "1", "-c", "segment.bytes=1048576", s.brokersFlag()})
	expectRun(t, cli.ExitOK, strings.Repeat(strings.Repeat("x", 900_000)+"\n", 4),
		[]string{"produce", "orders", s.brokersFlag()})
	s.Stop()
	removeSegment(t, s.DataDir())
	s.Restart()
	expectRun(t, cli.ExitRejected, "", []string{"produce", "orders", "x", "--timeout", "2s", s.brokersFlag()},
		"1 record to orders not acknowledged", "partition 0", "LEADER_NOT_AVAILABLE")
	expectRun(t, cli.ExitRejected, "", []string{"consume", "orders", "--exit", s.brokersFlag()}, "LEADER_NOT_AVAILABLE")
	got := expectRun(t, cli.ExitOK, "", []string{"topic", "list", s.brokersFlag()}, "orders partition 0",
		"LEADER_NOT_AVAILABLE")
	if !strings.Contains(got.out, "1 of 1 failed") || strings.Contains(got.out, "0 B") {
		t.Errorf("got a listing that hides the failure: %s", got.out)
	}
	expectRun(t, cli.ExitUsage, "", []string{"topic", "delete", "orders", s.brokersFlag()},
		"all records of 1 partition")
	rows := decode[[]topiccmd.TopicRow](t,
		expectRun(t, cli.ExitOK, "", []string{"topic", "list", "-o", "json", s.brokersFlag()}))
	if len(rows) != 1 || len(rows[0].Failed) != 1 || rows[0].Failed[0].Partition != 0 ||
		rows[0].Failed[0].Error == "" || rows[0].Bytes != -1 {
		t.Errorf("got %+v", rows)
	}
}

func TestProduceAndConsume(t *testing.T) {
	b := newServer(t).brokersFlag()
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "pairs", "-p", "2", b})
	expectRun(t, cli.ExitOK, "a:1\nb:2\na:3\n", []string{"produce", "pairs", "--key-delim", ":", "-z", "zstd", b},
		"3 records to pairs")
	expectRun(t, cli.ExitOK, "", []string{"produce", "pairs", "hello", "-k", "c", "-H", "h=x", b}, "1 record to pairs")
	expectRun(t, cli.ExitOK, "", []string{"produce", "pairs", "--null", "-k", "d", b}, "1 record")
	expectRun(t, cli.ExitOK, "two\nlines", []string{"produce", "pairs", "--whole", "--acks", "1", b}, "1 record")
	expectRun(t, cli.ExitOK, "", []string{"produce", "acks0", "x", "--acks", "0", b}, "no offset")
	expectRun(t, cli.ExitUsage, "nokey\n", []string{"produce", "pairs", "--key-delim", ":", b}, "nokey")

	sum := decode[struct {
		Topic     string
		Published int
		Offsets   []recordio.AckedRange
	}](t, expectRun(t, cli.ExitOK, "",
		[]string{"produce", "pairs", "x", "--partition", "1", "--count", "5", "-o", "json", b}))
	if sum.Topic != "pairs" || sum.Published != 5 || len(sum.Offsets) != 1 || sum.Offsets[0].Partition != 1 ||
		sum.Offsets[0].Records != 5 {
		t.Errorf("got %+v", sum)
	}

	all := expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--exit", "--format", `%k=%s\n`, b}).out
	for _, line := range []string{"a=1\n", "b=2\n", "a=3\n", "c=hello\n", "d=\n", "=two\nlines\n"} {
		if !strings.Contains(all, line) {
			t.Errorf("no %q in %q", line, all)
		}
	}
	if got := strings.Count(all, "=x\n"); got != 5 {
		t.Errorf("got %d records of --count 5", got)
	}
	if strings.Index(all, "a=1") > strings.Index(all, "a=3") {
		t.Error("records with the same key were reordered")
	}
	expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--exit", "--key", "a", b}, "1\n3\n",
		"2 of 11 records matched")
	expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--exit", "--grep", "hell", "-o", "json", b},
		`"value":"hello"`, `"headers":[{"name":"h","value":"x"}]`)
	expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--exit", "--grep", "x", b}, "5 of 11")
	expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--exit", "--grep", "x", "--grep-headers", b}, "6 of 11")
	if got := expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--from", "-2", "-p", "1", "-e", b}).out; got != "x\nx\n" {
		t.Errorf("the last two: got %q", got)
	}
	if got := expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "-c", "1", b}).out; strings.Count(got, "\n") != 1 {
		t.Errorf("one record: got %q", got)
	}
	if got := expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--from", "latest", "-e", b}).out; got != "" {
		t.Errorf("from the end: got %q", got)
	}
	if got := expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--from", "@2001-01-01", "-e", b}).out; strings.Count(got, "x\n") != 5 {
		t.Errorf("from a time before the first record: got %q", got)
	}
	if got := expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--from", "@2101-01-01T00:00:00Z", "-e", b}).out; got != "" {
		t.Errorf("from a time after the last record: got %q", got)
	}
	expectRun(t, cli.ExitNotFound, "", []string{"consume", "pairs", "-p", "7", "-e", b}, "no partition 7")
	large := strings.Repeat("y", 2<<20)
	expectRun(t, cli.ExitRejected, large, []string{"produce", "pairs", "--whole", b}, "max.message.bytes")
	expectRun(t, cli.ExitOK, "", []string{"topic", "config", "pairs", "--set", "max.message.bytes=3000000", b})
	expectRun(t, cli.ExitOK, large, []string{"produce", "pairs", "--whole", b}, "1 record")
	expectRun(t, cli.ExitOK, "", []string{"produce", "pairs", "empty", "--key", "", b}, "1 record")
	expectRun(t, cli.ExitOK, "", []string{"consume", "pairs", "--exit", "--key", "", b}, "empty\n",
		"1 of 13 records matched")
}

func TestProduceRejectsOverlongTopicName(t *testing.T) {
	run := runner(t, newServer(t).brokersFlag())
	run(cli.ExitRejected, "produce "+strings.Repeat("x", 250)+" value", "1 to 249")
}
