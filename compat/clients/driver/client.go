package driver

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"github.com/felixlog/felix/compat/clients/agent"
)

// Reasons why a client cannot run a test case.
const (
	GroupsOnly = "can consume only as a group member"
	NoAdmin    = "no admin client"
)

// Features lists a client's limitations and quirks, so that tests can adjust their expectations.
type Features struct {
	NoTimestamps      bool // cannot set the timestamps of produced records
	NoOffsets         bool // does not report the offsets of produced records
	TextOnly          bool // keys and values cannot contain newlines or tabs
	NoAdmin           bool // no admin client
	NoTail            bool // cannot tail a manually assigned partition
	GroupsOnly        bool // can consume only as a group member
	HeaderMap         bool // stores headers in a map, which groups repeated keys together
	EmptyIsNull       bool // returns empty byte strings as null
	NoNullHeader      bool // cannot produce a null header value
	NoEmptyPair       bool // cannot produce a record whose key and value are both null
	FutureIsEnd       bool // a timestamp lookup past the last record returns the end offset instead of -1
	Xerial            bool // uses xerial (snappy-java) framing for snappy
	ExitsOnDisconnect bool // exits when its only broker is unreachable
	ShowsControl      bool // delivers transaction control records to the application
	NoAppendTime      bool // reports the producer's timestamps on a LogAppendTime topic

	// OldSubscriptions means that the client sends version 1 subscriptions without their owned-partitions field. As
	// group leader it decodes only that form, and its DescribeGroups cannot decode versions above 1.
	OldSubscriptions bool

	NoIdempotence string // if set, the reason idempotent produce is unsupported
	NoStatic      string // if set, the reason static membership is unsupported
	NoCooperative string // if set, the reason cooperative-sticky is unsupported
}

// Client is a connection to the agent of one client library. It is not safe for concurrent use.
type Client struct {
	Name     string
	Version  string
	Features Features

	in     io.WriteCloser
	lines  chan []byte   // the agent's output; closed at EOF
	closed chan struct{} // closed by Close to stop the reading goroutine
	wg     sync.WaitGroup
	kill   func() error // kills the agent; nil for an in-process agent
	wait   func() error // waits for the agent to exit and returns its error
	stderr string       // path of the agent's log; empty for an in-process agent
	broken error        // set after an abandoned call, whose late response could be mistaken for the next
}

// open returns a Client that talks to an agent over in and out, and queries the library's version.
func open(ctx context.Context, name string, in io.WriteCloser, out io.Reader, wait func() error, stderr string) (*Client, error) {
	c := &Client{Name: name, in: in, lines: make(chan []byte, 256), closed: make(chan struct{}), wait: wait, stderr: stderr}
	c.wg.Go(func() {
		defer close(c.lines)
		r := bufio.NewReaderSize(out, 1<<20)
		for {
			line, err := r.ReadBytes('\n')
			if err != nil {
				return
			}
			select {
			case c.lines <- line:
			case <-c.closed:
				return
			}
		}
	})
	res, err := c.Call(ctx, agent.Request{Op: agent.OpVersion})
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	c.Version = res.Version
	return c, nil
}

// InProcess runs an agent for lib inside the current process.
func InProcess(ctx context.Context, name string, lib agent.Library, f Features) (*Client, error) {
	requests, in := io.Pipe()
	out, responses := io.Pipe()
	done := make(chan error, 1)
	var wg sync.WaitGroup
	wg.Go(func() {
		err := agent.Serve(requests, responses, lib)
		_ = responses.Close() // never fails
		done <- err
	})
	wait := func() error {
		_ = out.Close() // unblock any pending write
		wg.Wait()
		return <-done
	}
	c, err := open(ctx, name, in, out, wait, "")
	if err != nil {
		return nil, err
	}
	c.Features = f
	return c, nil
}

// CallError is an error reported by a client library, with its Kafka error code if known.
type CallError struct {
	Client, Op, Text string
	Code             int
	Unsupported      bool // the library lacks the operation
}

// Error returns the library's message, prefixed with the client and operation.
func (e *CallError) Error() string { return fmt.Sprintf("%s: %s: %s", e.Client, e.Op, e.Text) }

// Call runs an operation and returns its response. An error from the library is returned as a *CallError.
func (c *Client) Call(ctx context.Context, req agent.Request) (agent.Response, error) {
	if c.broken != nil {
		return agent.Response{}, fmt.Errorf("agent is unusable after an abandoned call: %w", c.broken)
	}
	if err := json.NewEncoder(c.in).Encode(req); err != nil {
		return agent.Response{}, c.exitError(err)
	}
	return c.await(ctx, req.Op, nil)
}

// Stream starts a tail, load or member operation and calls emit from a single goroutine for each event. The caller
// must call stop exactly once; it ends the operation and returns the response. emit is not called after stop returns.
func (c *Client) Stream(ctx context.Context, req agent.Request, emit func(agent.Event)) (stop func() (agent.Response, error), err error) {
	if err := json.NewEncoder(c.in).Encode(req); err != nil {
		return nil, c.exitError(err)
	}
	var (
		wg     sync.WaitGroup
		res    agent.Response
		resErr error
	)
	wg.Go(func() { res, resErr = c.await(ctx, req.Op, emit) })
	return func() (agent.Response, error) {
		if err := json.NewEncoder(c.in).Encode(agent.Request{Op: agent.OpStop}); err != nil {
			return agent.Response{}, c.exitError(err)
		}
		wg.Wait()
		return res, resErr
	}, nil
}

// await passes events to emit until the operation's response arrives.
func (c *Client) await(ctx context.Context, op string, emit func(agent.Event)) (agent.Response, error) {
	for {
		var line []byte
		var ok bool
		select {
		case line, ok = <-c.lines:
		case <-ctx.Done():
			c.broken = fmt.Errorf("%s: %s: %w\n%s", c.Name, op, context.Cause(ctx), c.Log())
			return agent.Response{}, c.broken
		}
		if !ok {
			return agent.Response{}, c.exitError(io.ErrUnexpectedEOF)
		}
		var res agent.Response
		if err := json.Unmarshal(line, &res); err != nil {
			return agent.Response{}, fmt.Errorf("%s: %s: %q: %w", c.Name, op, line, err)
		}
		if res.Done {
			if res.Error != "" {
				return res, &CallError{Client: c.Name, Op: op, Text: res.Error, Code: res.Code, Unsupported: res.Unsupported}
			}
			return res, nil
		}
		var event agent.Event
		if err := json.Unmarshal(line, &event); err != nil {
			return agent.Response{}, fmt.Errorf("%s: %s: %q: %w", c.Name, op, line, err)
		}
		if emit != nil {
			emit(event)
		}
	}
}

// exitError annotates a pipe error with the agent's recent log output.
func (c *Client) exitError(err error) error {
	return fmt.Errorf("%s exited: %w\n%s", c.Name, err, c.Log())
}

// Log returns the last 4 KiB of the agent's standard error.
func (c *Client) Log() string {
	if c.stderr == "" {
		return ""
	}
	b, err := os.ReadFile(c.stderr)
	if err != nil {
		return err.Error()
	}
	return string(b[max(0, len(b)-4096):])
}

// Kill kills the agent to simulate a crash, so it neither commits nor leaves its group. The caller must still call
// Close, which ignores the exit status.
func (c *Client) Kill() error {
	if c.kill == nil {
		return fmt.Errorf("cannot kill in-process agent %s", c.Name)
	}
	err := c.kill()
	end := c.wait
	c.wait = func() error {
		_ = end() // always "signal: killed"
		return nil
	}
	return err
}

// Close stops the agent and waits for it to exit.
func (c *Client) Close() error {
	c.in.Close()
	close(c.closed)
	err := c.wait()
	c.wg.Wait()
	if c.stderr != "" {
		err = errors.Join(err, os.Remove(c.stderr))
	}
	return err
}
