package ctl

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// @ writes lines to a command's input pipe and blocks until the command has read them.
func feed(t *testing.T, w io.Writer, lines string) {
	t.Helper()
	if _, err := io.WriteString(w, lines); err != nil {
		t.Fatal(err)
	}
}

func TestProduceTimesOutDuringOutage(t *testing.T) {
	s := newServer(t)
	in, feeder := io.Pipe()
	defer feeder.Close()
	c := startCommand(t, in, "produce", "orders", "--timeout", "2s", s.flag())
	feed(t, feeder, "one\n")
	c.waitForRecord("orders", s)
	s.stop()
	feed(t, feeder, "two\nthree\n")
	c.wait(exitUnreachable, "the server at "+s.addr+" is unreachable", "retrying", "2 records to orders not acknowledged within 2s")
	if !strings.Contains(c.out.String(), "1 record to orders") {
		t.Errorf("got %q, want a summary of the acknowledged record", c.out)
	}
}

// @ blocks until topic contains a record.
func (c *backgroundCommand) waitForRecord(topic string, s *testServer) {
	c.t.Helper()
	expectRun(c.t, exitOK, "", []string{"topic", "create", topic, "--if-not-exists", s.flag()})
	expectRun(c.t, exitOK, "", []string{"consume", topic, "-c", "1", s.flag()})
}

func TestProduceResumesAfterRestart(t *testing.T) {
	s := newServer(t)
	in, feeder := io.Pipe()
	c := startCommand(t, in, "produce", "orders", s.flag())
	feed(t, feeder, "one\n")
	c.waitForRecord("orders", s)
	s.stop()
	feed(t, feeder, "two\n")
	c.err.wait(t, "is unreachable")
	s.start()
	c.err.wait(t, "reconnected to the server")
	feeder.Close()
	c.wait(exitOK)
	expectRun(t, exitOK, "", []string{"consume", "orders", "--exit", s.flag()}, "one\ntwo\n")
}

func TestProduceInterrupted(t *testing.T) {
	s := newServer(t)
	in, feeder := io.Pipe()
	defer feeder.Close()
	c := startCommand(t, in, "produce", "orders", s.flag())
	feed(t, feeder, "one\n")
	c.waitForRecord("orders", s)
	c.interrupt() // the input is still open
	c.wait(exitInterrupted, "interrupted: 1 record acknowledged")
	if !strings.Contains(c.out.String(), "1 record to orders\n  partition 0: offset 0") {
		t.Errorf("got %q, want a summary of the acknowledged record", c.out)
	}
}

func TestProduceInterruptedDuringOutage(t *testing.T) {
	s := newServer(t)
	in, feeder := io.Pipe()
	defer feeder.Close()
	c := startCommand(t, in, "produce", "orders", "--timeout", "5m", s.flag())
	feed(t, feeder, "one\n")
	c.waitForRecord("orders", s)
	s.stop()
	feed(t, feeder, "two\n")
	c.err.wait(t, "is unreachable")
	c.interrupt()
	c.wait(exitInterrupted, "interrupted: 1 record acknowledged, 1 not acknowledged")
}

// @ deletes a middle segment of the only shard under dir, so that its log fails to open.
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
	s := newServer(t)
	expectRun(t, exitOK, "", []string{"topic", "create", "orders", "-p", "1", "-c", "segment.bytes=1048576", s.flag()})
	expectRun(t, exitOK, strings.Repeat(strings.Repeat("x", 900_000)+"\n", 4), []string{"produce", "orders", s.flag()})
	s.stop()
	removeSegment(t, s.dir)
	s.start()
	expectRun(t, exitRejected, "", []string{"produce", "orders", "x", "--timeout", "2s", s.flag()}, "1 record to orders not acknowledged", "partition 0", "KAFKA_STORAGE_ERROR")
	expectRun(t, exitRejected, "", []string{"consume", "orders", "--exit", s.flag()}, "KAFKA_STORAGE_ERROR")
	got := expectRun(t, exitOK, "", []string{"topic", "list", s.flag()}, "orders partition 0", "KAFKA_STORAGE_ERROR")
	if !strings.Contains(got.out, "1 of 1 failed") || strings.Contains(got.out, "0 B") {
		t.Errorf("got a listing that hides the failure: %s", got.out)
	}
	expectRun(t, exitUsage, "", []string{"topic", "delete", "orders", s.flag()}, "record count unknown")
	rows := decode[[]topicRow](t, expectRun(t, exitOK, "", []string{"topic", "list", "-o", "json", s.flag()}))
	if len(rows) != 1 || len(rows[0].Failed) != 1 || rows[0].Failed[0].Partition != 0 || rows[0].Failed[0].Error == "" || rows[0].Bytes != -1 {
		t.Errorf("got %+v", rows)
	}
}
