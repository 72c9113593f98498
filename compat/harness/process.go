package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// The timeouts allow for a JVM that recovers 10 GiB of logs on a busy two-core machine.
const (
	startTimeout        = 120 * time.Second
	defaultStopTimeout  = 30 * time.Second
	defaultPollInterval = 5 * time.Millisecond
)

// Command describes a process to launch.
type Command struct {
	Argv    []string
	Env     []string // added to the caller's environment
	LogPath string   // stdout and stderr are appended to this file
	// NewSession runs the process in its own session. Linux divides CPU time between sessions first (autogroups), so
	// this keeps a busy client from starving a server.
	NewSession bool
	// Credential, if set, is the user that the process runs as.
	Credential *syscall.Credential
	// PollInterval is how often WaitReady checks for readiness. The default is 5 ms.
	PollInterval time.Duration
	// StopTimeout limits the wait for an exit. The default is 30 seconds.
	StopTimeout time.Duration
}

// Process is a child process, such as a server or a Connect worker. It is not safe for concurrent use.
type Process struct {
	Command
	StartedAt time.Time

	process *os.Process
	state   *os.ProcessState // set before done is closed; nil for an adopted process
	wait    sync.WaitGroup
	done    chan struct{} // closed when the process has exited
}

// StartProcess launches argv and appends its output to logPath.
func StartProcess(logPath string, argv ...string) (*Process, error) {
	return Command{Argv: argv, LogPath: logPath}.Start()
}

// Start launches the process. The caller must stop or kill it.
func (c Command) Start() (*Process, error) {
	out, err := os.OpenFile(c.LogPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = out.Close() }() // the child has its own descriptor
	cmd := exec.Command(c.Argv[0], c.Argv[1:]...)
	cmd.Stdout, cmd.Stderr = out, out
	cmd.Env = append(os.Environ(), c.Env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setsid: c.NewSession, Credential: c.Credential}
	p := &Process{Command: c, StartedAt: time.Now(), done: make(chan struct{})}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", c.Argv[0], err)
	}
	p.process = cmd.Process
	p.wait.Go(func() {
		_ = cmd.Wait() // the exit status is in ProcessState
		p.state = cmd.ProcessState
		close(p.done)
	})
	return p, nil
}

// PID returns the process ID.
func (p *Process) PID() int { return p.process.Pid }

// CheckAlive returns nil while the process runs, and otherwise an error with its exit status and last output.
func (p *Process) CheckAlive() error {
	select {
	case <-p.done:
		return fmt.Errorf("%s exited unexpectedly: %v\n%s", p.Argv[0], p.state, p.LogTail())
	default:
		return nil
	}
}

// Stop sends SIGTERM, waits, and returns the exit code (143 for a JVM). It fails if the process had already exited.
func (p *Process) Stop() (code int, err error) {
	if err := p.CheckAlive(); err != nil {
		return 0, err
	}
	err = p.signalAndWait(syscall.SIGTERM)
	return p.state.ExitCode(), err
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() error { return p.signalAndWait(syscall.SIGKILL) }

// signalAndWait sends sig and waits for the process to exit. After StopTimeout it kills the process and returns an
// error.
func (p *Process) signalAndWait(sig syscall.Signal) error {
	if err := p.process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	timeout := cmp.Or(p.StopTimeout, defaultStopTimeout)
	t := time.NewTimer(timeout)
	defer t.Stop()
	select {
	case <-p.done:
		return nil
	case <-t.C:
		_ = p.process.Kill()
		<-p.done
		return fmt.Errorf("%s did not stop within %v of signal %v:\n%s", p.Argv[0], timeout, sig, p.LogTail())
	}
}

// WaitReady polls ready until it returns true. It fails if the process exits, ctx is done, or two minutes pass.
func (p *Process) WaitReady(ctx context.Context, ready func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	tick := time.NewTicker(cmp.Or(p.PollInterval, defaultPollInterval))
	defer tick.Stop()
	for !ready() {
		select {
		case <-p.done:
			return fmt.Errorf("%s exited during start-up: %v\n%s", p.Argv[0], p.state, p.LogTail())
		case <-ctx.Done():
			return fmt.Errorf("%s not ready: %w\n%s", p.Argv[0], ctx.Err(), p.LogTail())
		case <-tick.C:
		}
	}
	return nil
}

// LogTail returns the last 4 KiB of the process's output, for error messages.
func (p *Process) LogTail() string {
	f, err := os.Open(p.LogPath)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = f.Close() }()
	if st, err := f.Stat(); err == nil && st.Size() > 4096 {
		_, _ = f.Seek(-4096, io.SeekEnd)
	}
	b, _ := io.ReadAll(f)
	return string(b)
}

// FreePorts stays below the kernel's ephemeral range, so that no other socket gets a port before its server binds it.
const firstPort, portCount = 10000, 32768 - 10000

var (
	portOffset = rand.Int64N(portCount) // separates test processes that run at the same time
	portsTried atomic.Int64
)

// reservationTime is long enough for a server to bind its ports.
const reservationTime = 5 * time.Minute

// FreePorts returns n distinct loopback TCP ports that were free at the time of the call. Concurrent calls return
// different ports, also in other processes and in `felix cluster --free-ports`. Like that command, it takes even ports,
// and reserves each with a UDP socket on the next one.
func FreePorts(n int) ([]int, error) {
	ports := make([]int, 0, n)
	for tried := 1; len(ports) < n; tried++ {
		port := firstPort + int(2*(portOffset+portsTried.Add(1))%portCount)
		err := reservePort(port)
		if errors.Is(err, syscall.EADDRINUSE) && tried < portCount {
			continue
		}
		if err != nil {
			return nil, err
		}
		ports = append(ports, port)
	}
	return ports, nil
}

func reservePort(port int) error {
	reservation, err := net.ListenPacket("udp", fmt.Sprint("127.0.0.1:", port+1))
	if err != nil {
		return err
	}
	time.AfterFunc(reservationTime, func() { _ = reservation.Close() })
	l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		return err
	}
	return l.Close()
}

// FreePort returns a loopback TCP port that was free at the time of the call.
func FreePort() (int, error) {
	ports, err := FreePorts(1)
	if err != nil {
		return 0, err
	}
	return ports[0], nil
}

// Sleep waits for d. It returns the context's cause if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// servesKafka reports whether addr responds to an ApiVersions v0 request.
func servesKafka(addr string) bool {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return false
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(2 * time.Second))
	// size 10, key 18, version 0, correlation id 1, null client id
	if _, err := c.Write([]byte{0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff}); err != nil {
		return false
	}
	var head [8]byte
	_, err = io.ReadFull(c, head[:])
	return err == nil && head[7] == 1
}
