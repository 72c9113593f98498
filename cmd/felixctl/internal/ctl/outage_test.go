package ctl

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/server/servertest"
)

// server is a real node that a test stops, kills the connections of, and starts again, at one address.
type testServer struct {
	t    *testing.T
	dir  string
	addr string
	env  []string // more settings
	node *node.Node

	native, api string // addresses of these listeners, empty for none
}

func newServer(t *testing.T, env ...string) *testServer {
	t.Helper()
	s := &testServer{t: t, dir: t.TempDir(), addr: "127.0.0.1:0", env: env}
	s.start()
	t.Cleanup(s.stop)
	return s
}

func (s *testServer) start() {
	s.t.Helper()
	flags := map[string]string{"data-dir": s.dir, "kafka-listen": s.addr, "native-listen": s.native, "api-listen": s.api, "metrics-listen": ""}
	l, err := node.Load(node.Sources{Flags: flags, Environ: s.env})
	if err != nil {
		s.t.Fatal(err)
	}
	if s.node, err = node.Open(s.t.Context(), l.Config, node.Options{Logger: zap.NewNop()}); err != nil {
		s.t.Fatal(err)
	}
	a := s.node.Addrs()
	s.addr, s.native, s.api = a.Kafka, a.Native, a.API
}

func (s *testServer) stop() {
	if s.node == nil {
		return
	}
	if err := s.node.Close(context.WithoutCancel(s.t.Context()), nil); err != nil {
		s.t.Error(err)
	}
	s.node = nil
}

func (s *testServer) flag() string { return "--brokers=" + s.addr }

// newNativeServer is a server with all listeners, and the flag for its contexts.
func newNativeServer(t *testing.T) (s *testServer, config string) {
	t.Helper()
	s = &testServer{t: t, dir: t.TempDir(), addr: "127.0.0.1:0", native: "127.0.0.1:0", api: "127.0.0.1:0"}
	s.start()
	t.Cleanup(s.stop)
	return s, "--config=" + filepath.Join(s.dir, "dev", "felixctl.toml")
}

// @ is an output buffer that a test can read while a command writes to it.
type syncBuffer struct {
	mu    sync.Mutex
	b     bytes.Buffer
	wrote chan struct{}
}

func newSyncBuffer() *syncBuffer { return &syncBuffer{wrote: make(chan struct{}, 1)} }

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case s.wrote <- struct{}{}:
	default:
	}
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

// @ blocks until the buffer contains text.
func (s *syncBuffer) wait(t *testing.T, text string) {
	t.Helper()
	for !strings.Contains(s.String(), text) {
		select {
		case <-s.wrote:
		case <-time.After(20 * time.Second):
			t.Fatalf("no %q in %q", text, s.String())
		}
	}
}

// @ is a felixctl invocation running in its own goroutine.
type backgroundCommand struct {
	t         *testing.T
	out, err  *syncBuffer
	interrupt context.CancelFunc
	status    chan int
}

func startCommand(t *testing.T, in io.Reader, args ...string) *backgroundCommand {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	c := &backgroundCommand{t: t, out: newSyncBuffer(), err: newSyncBuffer(), interrupt: cancel, status: make(chan int, 1)}
	go func() {
		c.status <- Main(ctx, Process{Args: args, In: in, Out: c.out, Err: c.err})
	}()
	return c
}

func (c *backgroundCommand) wait(status int, parts ...string) {
	c.t.Helper()
	select {
	case got := <-c.status:
		if got != status {
			c.t.Errorf("got status %d, want %d: %s%s", got, status, c.out, c.err)
		}
	case <-time.After(30 * time.Second):
		c.t.Fatalf("the command did not exit: %s%s", c.out, c.err)
	}
	for _, p := range parts {
		if !strings.Contains(c.err.String(), p) {
			c.t.Errorf("no %q in %q", p, c.err)
		}
	}
}

// @ stores each write and then blocks until release is closed, which pauses the command mid-output.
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
	s := newServer(t)
	expectRun(t, exitOK, strings.Repeat(strings.Repeat("x", 900_000)+"\n", 8), []string{"produce", "big", s.flag()})
	// Pause the command at its first write, with most of the topic unread, and stop the server.
	g := &blockingWriter{syncBuffer: newSyncBuffer(), release: make(chan struct{})}
	errs := newSyncBuffer()
	status := make(chan int, 1)
	go func() {
		status <- Main(t.Context(), Process{
			Args: []string{"consume", "big", "--exit", "--timeout", "2s", "--format", `%o\n`, s.flag()}, In: strings.NewReader(""), Out: g, Err: errs,
		})
	}()
	g.wait(t, "0\n")
	s.stop()
	close(g.release)
	got := <-status
	if strings.Contains(g.String(), "7\n") {
		t.Fatal("the whole topic was already fetched: the test needs larger records")
	}
	if got != exitUnreachable || !strings.Contains(errs.String(), "not read to its end") || !strings.Contains(errs.String(), "of 8") {
		t.Errorf("got status %d, want %d and the offset reached: %s", got, exitUnreachable, errs)
	}
}

func TestConsumeExitWaitsForASlowReader(t *testing.T) {
	s := newServer(t)
	expectRun(t, exitOK, strings.Repeat(strings.Repeat("x", 900_000)+"\n", 8), []string{"produce", "big", s.flag()})
	g := &blockingWriter{syncBuffer: newSyncBuffer(), release: make(chan struct{})}
	time.AfterFunc(1500*time.Millisecond, func() { close(g.release) }) // block the output for longer than --timeout
	errs := newSyncBuffer()
	args := []string{"consume", "big", "--exit", "--timeout", "1s", "--format", `%o\n`, s.flag()}
	status := Main(t.Context(), Process{Args: args, In: strings.NewReader(""), Out: g, Err: errs})
	if status != exitOK || !strings.HasSuffix(g.String(), "7\n") {
		t.Errorf("got status %d and %q: %s", status, g, errs)
	}
}

func TestOutageWarningIsJSON(t *testing.T) {
	s := newServer(t)
	expectRun(t, exitOK, "", []string{"produce", "orders", "one", s.flag()})
	c := startCommand(t, strings.NewReader(""), "consume", "orders", "-o", "json", s.flag())
	c.out.wait(t, `"value":"one"`)
	s.stop()
	c.err.wait(t, `{"warning":"the server at `+s.addr+` is unreachable`)
	c.interrupt()
	c.wait(exitOK)
}

func TestConsumeReportsCorruption(t *testing.T) {
	s := newServer(t)
	expectRun(t, exitOK, "", []string{"topic", "create", "orders", "-p", "1", "-c", "segment.bytes=1048576", s.flag()})
	expectRun(t, exitOK, strings.Repeat(strings.Repeat("x", 900_000)+"\n", 4), []string{"produce", "orders", s.flag()})
	s.stop()
	corruptSegment(t, s.dir)
	s.start()
	got := expectRun(t, exitRejected, "", []string{"consume", "orders", "--exit", "--format", `%o\n`, s.flag()}, "orders partition 0 at offset 1", "CORRUPT_MESSAGE")
	if got.out != "0\n" {
		t.Errorf("got %q, want the record before the corruption", got.out)
	}
	expectRun(t, exitRejected, "", []string{"consume", "orders", "--format", `%o\n`, s.flag()}, "at offset 1", "CORRUPT_MESSAGE")
}

// @ flips one bit in the second segment of the only shard under dir.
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
	expectRun(t, exitOK, "", []string{"produce", "orders", "one", s.flag()})
	c := startCommand(t, strings.NewReader(""), "consume", "orders", s.flag())
	c.out.wait(t, "one\n")
	s.stop()
	c.err.wait(t, "the server at "+s.addr+" is unreachable")
	s.start()
	c.err.wait(t, "reconnected to the server")
	expectRun(t, exitOK, "", []string{"produce", "orders", "two", s.flag()})
	c.out.wait(t, "two\n")
	c.interrupt()
	c.wait(exitOK)
	if got := strings.Count(c.err.String(), "is unreachable"); got != 1 {
		t.Errorf("got %d warnings for one outage: %s", got, c.err)
	}
}

func TestConsumeInterruptedBeforeTheEnd(t *testing.T) {
	s := newServer(t)
	expectRun(t, exitOK, "", []string{"produce", "orders", "one", s.flag()})
	c := startCommand(t, strings.NewReader(""), "consume", "orders", "-c", "2", s.flag())
	c.out.wait(t, "one\n")
	c.interrupt()
	c.wait(exitInterrupted, "1 record")
}

func TestSubResumesAfterRestart(t *testing.T) {
	s, config := newNativeServer(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", config})
	expectRun(t, exitOK, "", []string{"pub", "orders", "one", config})
	c := startCommand(t, strings.NewReader(""), "sub", "orders", "--from", "earliest", config)
	c.out.wait(t, "one\n")
	s.stop()
	c.err.wait(t, "the server at "+s.native+" is unreachable")
	s.start()
	c.err.wait(t, "reconnected to the server")
	expectRun(t, exitOK, "", []string{"pub", "orders", "two", "--timeout", "60s", config})
	c.out.wait(t, "two\n")
	c.interrupt()
	c.wait(exitOK)
}

// @ checks that pub warns when the server stops and fails after --timeout.
func TestPubReportsOutage(t *testing.T) {
	s, config := newNativeServer(t)
	expectRun(t, exitOK, "", []string{"stream", "create", "orders", config})
	in, feed := io.Pipe()
	defer func() { _ = feed.Close() }()
	c := startCommand(t, in, "pub", "orders", "--timeout", "3s", config)
	write := func(line string) {
		t.Helper()
		if _, err := io.WriteString(feed, line); err != nil {
			t.Fatal(err)
		}
	}
	write("one\n")
	eventually(t, "the record is stored", func() bool {
		return expectRun(t, exitOK, "", []string{"sub", "orders", "--exit", config}).out == "one\n"
	})
	s.stop()
	c.err.wait(t, "the server at "+s.native+" is unreachable")
	write("two\nthree\n")
	c.wait(exitUnreachable, "2 records to orders not acknowledged within 3s (outcome unknown): the server at "+s.native+" is unreachable")
	if got := c.out.String(); !strings.Contains(got, "1 record to orders, 2 not acknowledged") {
		t.Errorf("got %q", got)
	}
}
