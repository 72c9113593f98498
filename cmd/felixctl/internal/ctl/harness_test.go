package ctl

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/server/servertest"
)

// runResult holds the exit status, standard output and standard error of one felixctl run.
type runResult struct {
	status   int
	out, err string
}

// runCtl runs felixctl in process with the given standard input, environment and arguments.
func runCtl(t *testing.T, in string, env []string, args ...string) runResult {
	t.Helper()
	var out, errs bytes.Buffer
	process := cli.Process{Args: args, Environ: env, In: strings.NewReader(in), Out: &out, Err: &errs}
	status := Main(memnet.Context(t), process)
	return runResult{status: status, out: out.String(), err: errs.String()}
}

// unusedAddr is a loopback address on which nothing listens. A port that was merely free could go to another test.
const unusedAddr = "127.0.0.1:1"

// expectRun runs felixctl with args and standard input in. It checks the exit status and that the combined output
// contains each of parts.
func expectRun(t *testing.T, status int, in string, args []string, parts ...string) runResult {
	t.Helper()
	got := runCtl(t, in, nil, args...)
	if got.status != status {
		t.Fatalf("%v: got status %d, want %d\n%s%s", args, got.status, status, got.out, got.err)
	}
	for _, p := range parts {
		if !strings.Contains(got.out+got.err, p) {
			t.Errorf("%v: no %q in\n%s%s", args, p, got.out, got.err)
		}
	}
	return got
}

// runner returns a function that calls expectRun with the words of a command line, followed by flags.
func runner(t *testing.T, flags ...string) func(status int, line string, parts ...string) runResult {
	return func(status int, line string, parts ...string) runResult {
		t.Helper()
		return expectRun(t, status, "", append(strings.Fields(line), flags...), parts...)
	}
}

// decode parses a command's standard output as JSON.
func decode[T any](t *testing.T, r runResult) T {
	t.Helper()
	var v T
	if err := json.Unmarshal([]byte(r.out), &v); err != nil {
		t.Fatalf("%v in %q", err, r.out)
	}
	return v
}

// testServer is an in-process Felix node, with helpers that point felixctl at it.
type testServer struct{ *servertest.Server }

// newServer starts a node with the given NAME=value settings.
func newServer(t *testing.T, overrides ...string) *testServer {
	t.Helper()
	var options []servertest.Option
	for _, override := range overrides {
		name, value, _ := strings.Cut(override, "=")
		options = append(options, servertest.WithSetting(name, value))
	}
	return &testServer{servertest.Start(t, options...)}
}

// brokersFlag returns the --brokers flag for the node's Kafka listener.
func (s *testServer) brokersFlag() string { return "--brokers=" + s.Addrs().Kafka }

// configFlag returns the --config flag for the context file that the node wrote.
func (s *testServer) configFlag() string { return "--config=" + s.FelixctlConfig() }

// devDir returns the directory that holds the node's development tokens and keys.
func (s *testServer) devDir() string { return filepath.Join(s.DataDir(), "dev") }

// startDevNode starts a development node and returns its --config flag and the directory of its tokens and keys.
func startDevNode(t *testing.T) (configFlag, devDir string) {
	t.Helper()
	s := newServer(t)
	return s.configFlag(), s.devDir()
}

// wantErrorJSON checks that a command failed with status, one JSON error on standard error and no standard output.
func wantErrorJSON(t *testing.T, got runResult, status int) {
	t.Helper()
	var line struct {
		Error string
		Exit  int
	}
	if err := json.Unmarshal([]byte(got.err), &line); err != nil || line.Exit != status || line.Error == "" ||
		got.status != status || got.out != "" {
		t.Errorf("got %+v (%v), want an object with an error and status %d", got, err, status)
	}
}

// mintToken signs a control API token with the development key in dev. change, if not nil, edits the claims first.
// allow lists the token's permissions.
func mintToken(t *testing.T, dev string, change func(*auth.Claims), allow ...string) string {
	t.Helper()
	signer, err := readSigner(filepath.Join(dev, "signing-key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	claims := auth.Claims{
		Tenant: "default", Principal: "p:test", Audience: auth.AudienceControlPlane, Issued: time.Now(),
		Expires: time.Now().Add(time.Hour),
	}
	if claims.Permissions, err = auth.ParsePermissions(allow); err != nil {
		t.Fatal(err)
	}
	if change != nil {
		change(&claims)
	}
	token, err := auth.Mint(claims, signer)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// fakeAPI serves h as the control API and returns the felixctl flags for connecting to it.
func fakeAPI(t *testing.T, h http.HandlerFunc) []string {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return []string{"--controlplane-url=" + s.URL, "--controlplane-token=x", "--tenant=t"}
}

// brokenPipeWriter accepts the number of writes given by after, and then fails with EPIPE.
type brokenPipeWriter struct{ after int }

func (c *brokenPipeWriter) Write(p []byte) (int, error) {
	if c.after--; c.after < 0 {
		return 0, &os.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.EPIPE}
	}
	return len(p), nil
}

// unresponsiveAddr returns the address of a listener that accepts connections but never responds.
func unresponsiveAddr(t *testing.T) string {
	t.Helper()
	var lc net.ListenConfig
	ln, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln.Addr().String()
}

// syncBuffer is an output buffer that a test can read while a command writes to it.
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

// wait blocks until the buffer contains text.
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

// backgroundCommand is a felixctl invocation running in its own goroutine.
type backgroundCommand struct {
	t         *testing.T
	out, err  *syncBuffer
	interrupt context.CancelFunc
	status    chan int
}

// startCommand starts felixctl in a goroutine with standard input in.
func startCommand(t *testing.T, in io.Reader, args ...string) *backgroundCommand {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	c := &backgroundCommand{
		t: t, out: newSyncBuffer(), err: newSyncBuffer(), interrupt: cancel, status: make(chan int, 1),
	}
	go func() {
		c.status <- Main(ctx, cli.Process{Args: args, In: in, Out: c.out, Err: c.err})
	}()
	return c
}

// wait waits for the command to exit, and checks its status and that standard error contains each of parts.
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
