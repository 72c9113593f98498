package ctl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

// blockingWriter stores each write and then blocks until release is closed, which pauses the command mid-output.
type blockingWriter struct {
	*syncBuffer
	release chan struct{}
}

func (g *blockingWriter) Write(p []byte) (int, error) {
	n, err := g.syncBuffer.Write(p)
	<-g.release
	return n, err
}

func TestConsumeExitFailsOnOutage(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	s := newServer(t)
	expectRun(t, cli.ExitOK, strings.Repeat(strings.Repeat("x", 900_000)+"\n", 8),
		[]string{"produce", "big", s.brokersFlag()})
	// Pause the command at its first write, with most of the topic unread, and stop the server.
	g := &blockingWriter{syncBuffer: newSyncBuffer(), release: make(chan struct{})}
	errs := newSyncBuffer()
	status := make(chan int, 1)
	go func() {
		status <- Main(t.Context(), cli.Process{
			Args: []string{"consume", "big", "--exit", "--timeout", "2s", "--format", `%o\n`, s.brokersFlag()},
			In:   strings.NewReader(""), Out: g, Err: errs,
		})
	}()
	g.wait(t, "0\n")
	s.Stop()
	close(g.release)
	got := <-status
	if strings.Contains(g.String(), "7\n") {
		t.Fatal("the whole topic was already fetched: the test needs larger records")
	}
	if got != cli.ExitUnreachable || !strings.Contains(errs.String(), "not read to its end") ||
		!strings.Contains(errs.String(), "of 8") {
		t.Errorf("got status %d, want %d and the offset reached: %s", got, cli.ExitUnreachable, errs)
	}
}

func TestConsumeExitWaitsForASlowReader(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	s := newServer(t)
	expectRun(t, cli.ExitOK, strings.Repeat(strings.Repeat("x", 900_000)+"\n", 8),
		[]string{"produce", "big", s.brokersFlag()})
	g := &blockingWriter{syncBuffer: newSyncBuffer(), release: make(chan struct{})}
	// Block the output for longer than --timeout, which must still allow for connecting and for each fetch.
	time.AfterFunc(3500*time.Millisecond, func() { close(g.release) })
	errs := newSyncBuffer()
	args := []string{"consume", "big", "--exit", "--timeout", "3s", "--format", `%o\n`, s.brokersFlag()}
	status := Main(t.Context(), cli.Process{Args: args, In: strings.NewReader(""), Out: g, Err: errs})
	if status != cli.ExitOK || !strings.HasSuffix(g.String(), "7\n") {
		t.Errorf("got status %d and %q: %s", status, g, errs)
	}
}

func TestOutageWarningIsJSON(t *testing.T) {
	s := newServer(t)
	expectRun(t, cli.ExitOK, "", []string{"produce", "orders", "one", s.brokersFlag()})
	c := startCommand(t, strings.NewReader(""), "consume", "orders", "-o", "json", s.brokersFlag())
	c.out.wait(t, `"value":"one"`)
	s.Stop()
	c.err.wait(t, `{"warning":"the server at `+s.Addrs().Kafka+` is unreachable`)
	c.interrupt()
	c.wait(cli.ExitOK)
}

func TestConsumeReportsCorruption(t *testing.T) {
	s := newServer(t)
	expectRun(t, cli.ExitOK, "",
		[]string{"topic", "create", "orders", "-p", "1", "-c", "segment.bytes=1048576", s.brokersFlag()})
	expectRun(t, cli.ExitOK, strings.Repeat(strings.Repeat("x", 900_000)+"\n", 4),
		[]string{"produce", "orders", s.brokersFlag()})
	s.Stop()
	corruptSegment(t, s.DataDir())
	s.Restart()
	got := expectRun(t, cli.ExitRejected, "",
		[]string{"consume", "orders", "--exit", "--format", `%o\n`, s.brokersFlag()}, "orders partition 0 at offset 1",
		"CORRUPT_MESSAGE")
	if got.out != "0\n" {
		t.Errorf("got %q, want the record before the corruption", got.out)
	}
	expectRun(t, cli.ExitRejected, "", []string{"consume", "orders", "--format", `%o\n`, s.brokersFlag()},
		"at offset 1", "CORRUPT_MESSAGE")
	expectRun(t, cli.ExitOK, "", []string{"cluster", "status", "--config", s.FelixctlConfig()},
		"NOT healthy", "orders", "damaged", "felix log repair")
}

// corruptSegment flips one bit in the second segment of the only shard under dir.
func corruptSegment(t *testing.T, dir string) {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "shards", "*", "*", "*.log"))
	if err != nil || len(logs) < 3 {
		t.Fatalf("got segments %v (%v), want several", logs, err)
	}
	f, err := os.OpenFile(logs[1], os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := []byte{0}
	if _, err := f.ReadAt(b, 5000); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 1
	if _, err := f.WriteAt(b, 5000); err != nil {
		t.Fatal(err)
	}
}

func TestConsumeResumesAfterRestart(t *testing.T) {
	s := newServer(t)
	expectRun(t, cli.ExitOK, "", []string{"produce", "orders", "one", s.brokersFlag()})
	c := startCommand(t, strings.NewReader(""), "consume", "orders", s.brokersFlag())
	c.out.wait(t, "one\n")
	s.Stop()
	c.err.wait(t, "the server at "+s.Addrs().Kafka+" is unreachable")
	s.Restart()
	c.err.wait(t, "reconnected to the server")
	expectRun(t, cli.ExitOK, "", []string{"produce", "orders", "two", s.brokersFlag()})
	c.out.wait(t, "two\n")
	c.interrupt()
	c.wait(cli.ExitOK)
	if got := strings.Count(c.err.String(), "is unreachable"); got != 1 {
		t.Errorf("got %d warnings for one outage: %s", got, c.err)
	}
}

func TestConsumeInterruptedBeforeTheEnd(t *testing.T) {
	s := newServer(t)
	expectRun(t, cli.ExitOK, "", []string{"produce", "orders", "one", s.brokersFlag()})
	c := startCommand(t, strings.NewReader(""), "consume", "orders", "-c", "2", s.brokersFlag())
	c.out.wait(t, "one\n")
	c.interrupt()
	c.wait(cli.ExitInterrupted, "1 record")
}

func TestConsumeAsGroupCommitsOnlyPrintedRecords(t *testing.T) {
	t.Parallel()
	b := newServer(t).brokersFlag()
	run := runner(t, b)
	consume := func(flags, want string) {
		t.Helper()
		if got := run(cli.ExitOK, "consume t -g g "+flags).out; got != want {
			t.Errorf("%s: got %q, want %q", flags, got, want)
		}
	}
	expectRun(t, cli.ExitOK, "a\nb\nc\nd\n", []string{"produce", "t", b})
	consume("--from 1 --count 1", "b\n")
	consume("--from 1 --exit", "c\nd\n")
	run(cli.ExitOK, "produce t e")
	running := startCommand(t, nil, "consume", "t", "--group", "g", b)
	running.out.wait(t, "e\n")
	running.interrupt()
	running.wait(cli.ExitOK)
	consume("--exit", "")
	consume("-g new --from latest --exit", "")
	run(cli.ExitOK, "produce t f")
	consume("-g new --from latest --exit", "f\n")
	run(cli.ExitOK, "group describe g", "Empty")
	run(cli.ExitUsage, "consume t -g g --grep a", "skip records")
}

func TestConsumeFiltersByFieldAndReportsWhatItCannotDecode(t *testing.T) {
	s := newServer(t)
	s.CreateStream("t", 1)
	run := runner(t, s.configFlag())
	const match = `{"schema":null,"payload":{"n":2}}`
	for _, value := range []string{`{"n":1}`, match, "text"} {
		run(cli.ExitOK, "produce t --header h=x "+value)
	}
	for _, protocol := range []string{"kafka", "native"} {
		consume := "consume t --exit --protocol " + protocol + " --filter "
		if got := run(cli.ExitOK, consume+"value.n>1", "record 0:2: the value is not JSON", "1 record could not be decoded"); got.out != match+"\n" {
			t.Errorf("got %q", got.out)
		}
		run(cli.ExitOK, consume+"value.n>2 --include-undecoded", "text\n")
		run(cli.ExitOK, consume+"header.h='x'", "3 of 3 records matched")
	}
	run(cli.ExitUsage, "consume t --filter value.n~1", "at position 8")
	run(cli.ExitUsage, "consume t -g g --filter key=1", "skip records")
}
