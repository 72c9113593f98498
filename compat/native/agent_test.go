package native

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

// agent is a python/agent.py process, which drives the upstream client.
type agent struct {
	api string // "sync" or "async"
	cmd *exec.Cmd

	mu  sync.Mutex // serializes requests
	in  io.WriteCloser
	out *bufio.Reader
}

// request is a JSON command for the agent.
type request map[string]any

// response is the result of an agent operation.
type response struct {
	Version   string           `json:"version"`
	Endpoints []string         `json:"endpoints"`
	Offsets   []*int64         `json:"offsets"` // an element is nil if the ack had no offset
	Events    []*event         `json:"events"`  // an element is nil on timeout
	Notices   []string         `json:"notices"`
	Positions map[string]int64 `json:"positions"`
	Shards    int              `json:"shards"`
	Value     []byte           `json:"value"`
	At        *int64           `json:"version_offset"`
	AsOf      *int64           `json:"as_of"`
	TookMS    int              `json:"took_ms"`
	Error     *clientError     `json:"error"`
}

// event is an event delivered by the client.
type event struct {
	Offset  *int64 `json:"offset"`
	Payload []byte `json:"payload"`
	Skipped int64  `json:"skipped"`
	Shard   int    `json:"shard"` // set only for sharded subscriptions
}

// clientError describes a Python exception raised by the client.
type clientError struct {
	Type    string         `json:"type"`
	Felix   bool           `json:"felix"` // the class derives from FelixError
	Message string         `json:"message"`
	Code    *string        `json:"code"`
	Retry   *string        `json:"retry"`
	Detail  map[string]any `json:"detail"`
}

func (f *clientError) Error() string {
	text := func(s *string) string {
		if s == nil {
			return "-"
		}
		return *s
	}
	return fmt.Sprintf("%s (%s, %s, %v): %s", f.Type, text(f.Code), text(f.Retry), f.Detail, f.Message)
}

// python returns the path of the interpreter that has the client installed.
func python() string {
	if p := os.Getenv("NATIVE_PYTHON"); p != "" {
		return p
	}
	return filepath.Join(harness.ModuleDir(), ".cache", "native", "bin", "python")
}

// startAgent starts an agent for the client's "sync" or "async" API, with extra environment variables.
func startAgent(api string, env ...string) (*agent, error) {
	cmd := exec.Command(python(), filepath.Join(harness.ModuleDir(), "native", "python", "agent.py"), api)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the upstream client (install it with compat/install.sh): %w", err)
	}
	return &agent{api: api, cmd: cmd, in: in, out: bufio.NewReader(out)}, nil
}

// newAgent starts an agent that is closed when the test ends.
func newAgent(t *testing.T, api string, env ...string) *agent {
	t.Helper()
	a, err := startAgent(api, env...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := a.close(); err != nil {
			t.Errorf("close agent: %v", err)
		}
	})
	return a
}

// Time limits for an agent to exit and to complete one operation.
const (
	exitTimeout = 10 * time.Second
	callTimeout = 60 * time.Second
)

// close closes the agent's input and waits for it to exit. Open connections do not delay the exit.
func (a *agent) close() error {
	err := a.in.Close()
	kill := time.AfterFunc(exitTimeout, func() { _ = a.cmd.Process.Kill() })
	defer kill.Stop()
	return errors.Join(err, a.cmd.Wait())
}

// tryCall runs an operation. An exception raised by the client is returned as a *clientError.
func (a *agent) tryCall(ctx context.Context, req request) (response, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var res response
	line, err := json.Marshal(req)
	if err != nil {
		return res, err
	}
	// On timeout, kill the agent to unblock the read.
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = a.cmd.Process.Kill() })
	defer stop()
	if _, err := a.in.Write(append(line, '\n')); err != nil {
		return res, err
	}
	line, err = a.out.ReadBytes('\n')
	if err != nil {
		return res, fmt.Errorf("%s: no response: %w", req["op"], errors.Join(err, ctx.Err()))
	}
	if err := json.Unmarshal(line, &res); err != nil {
		return res, fmt.Errorf("%s: %w", line, err)
	}
	if res.Error != nil {
		return res, res.Error
	}
	return res, nil
}

// call runs an operation that must succeed.
func (a *agent) call(t *testing.T, op string, req request) response {
	t.Helper()
	req["op"] = op
	res, err := a.tryCall(t.Context(), req)
	if err != nil {
		t.Fatalf("%s %s: %v", a.api, op, err)
	}
	return res
}

// callExpectingError runs an operation that must raise an exception, and returns the exception.
func (a *agent) callExpectingError(t *testing.T, op string, req request) *clientError {
	t.Helper()
	req["op"] = op
	res, err := a.tryCall(t.Context(), req)
	var f *clientError
	if !errors.As(err, &f) {
		t.Fatalf("%s %s = %+v, %v; want a client exception", a.api, op, res, err)
	}
	return f
}

// signal sends s to the agent. Tests use SIGSTOP to simulate a stalled client.
func (a *agent) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := a.cmd.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}
