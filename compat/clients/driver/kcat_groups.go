package driver

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/compat/clients/agent"
)

var _ agent.GroupLibrary = kcat{}

// groupFormat is kcatFormat prefixed with the partition number.
const groupFormat = "%p " + kcatFormat

// Patterns for the line that kcat logs before it applies an assignment change.
var (
	kcatRebalance = regexp.MustCompile(`^% Group .* rebalanced \(memberid [^)]*\): (assigned|revoked):(.*)$`)
	kcatPartition = regexp.MustCompile(`\[(\d+)\]`)
)

// Member runs `kcat -G`, which auto-commits periodically and on revocation, and leaves the group on SIGTERM.
// Group.Commit only shortens the commit interval. Standard output and standard error share a pipe, so a record is
// never seen before its partition's assignment.
func (kcat) Member(ctx context.Context, req agent.Request, emit func(agent.Event)) error {
	g := req.Group
	settings := map[string]string{"auto.offset.reset": "earliest", "log_level": "0"}
	if g.Commit {
		settings["auto.commit.interval.ms"] = "100"
	}
	if g.Assignor != "" {
		settings["partition.assignment.strategy"] = g.Assignor
	}
	if g.Instance != "" {
		settings["group.instance.id"] = g.Instance
	}
	if g.SessionMS != 0 {
		settings["session.timeout.ms"], settings["heartbeat.interval.ms"] = strconv.Itoa(g.SessionMS), strconv.Itoa(g.SessionMS/10)
	}
	maps.Copy(settings, req.Config)
	req.Config = settings
	cmd := kcatCommand(ctx, req, "-G", g.ID, "-u", "-f", groupFormat, req.Topic)
	pipeReader, pipeWriter, err := os.Pipe()
	if err != nil {
		return err
	}
	defer func() { _ = pipeReader.Close() }()
	out := &timedPipe{file: pipeReader}
	tracker := agent.NewAssignmentTracker(func(e agent.Event) { emit(out.date(e)) })
	stopping := make(chan struct{})
	cmd.Cancel = func() error {
		close(stopping)
		tracker.RevokedAll()
		return cmd.Process.Signal(syscall.SIGTERM)
	}
	cmd.WaitDelay = exitGrace
	cmd.Stdout, cmd.Stderr = pipeWriter, pipeWriter
	if err := errors.Join(cmd.Start(), pipeWriter.Close()); err != nil {
		return err
	}
	r := bufio.NewReader(out)
	var failed error
	for failed == nil {
		failed = readGroupOutput(r, tracker, stopping)
	}
	_ = pipeReader.Close() // kcat must not block on a full pipe
	err = cmd.Wait()
	if ctx.Err() != nil {
		return nil // the exit status is irrelevant after a requested stop
	}
	return errors.Join(fmt.Errorf("kcat exited unexpectedly: %w", failed), err)
}

// timedPipe reads kcat's output, which has no timestamps. kcat does not wait for its reader, so a revocation can be
// read after another member has reported the assignment that followed it.
type timedPipe struct {
	file *os.File

	mu        sync.Mutex
	notBefore int64 // Unix microseconds of the last assignment, or when the pipe was last seen empty
}

func (p *timedPipe) Read(b []byte) (int, error) {
	const pollMillis = 5
	for {
		now := time.Now().UnixMicro()
		ready, err := unix.Poll([]unix.PollFd{{Fd: int32(p.file.Fd()), Events: unix.POLLIN}}, pollMillis)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return 0, err
		case ready > 0:
			return p.file.Read(b)
		default:
			p.mu.Lock()
			p.notBefore = now
			p.mu.Unlock()
		}
	}
}

// date gives an assignment its latest possible time and any other event its earliest, so that an overlap between two
// members is real.
func (p *timedPipe) date(e agent.Event) agent.Event {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e.Owned != nil && len(e.Owned.Assigned) > 0 {
		p.notBefore = e.At
	}
	e.At = p.notBefore
	return e
}

// readGroupOutput reads one record or log line of `kcat -G` and reports records and assignment changes to tracker.
func readGroupOutput(r *bufio.Reader, tracker *agent.AssignmentTracker, stopping <-chan struct{}) error {
	first, err := r.Peek(1)
	if err != nil {
		return err
	}
	if first[0] != '%' {
		partition, err := r.ReadString(' ')
		if err != nil {
			return err
		}
		p, err := strconv.ParseInt(strings.TrimSuffix(partition, " "), 10, 32)
		if err != nil {
			return err
		}
		rec, err := parseKcat(r)
		if err != nil {
			return err
		}
		rec.Partition = int32(p)
		tracker.Record(*rec)
		return nil
	}
	line, err := r.ReadString('\n')
	if err != nil {
		return err
	}
	m := kcatRebalance.FindStringSubmatch(strings.TrimSpace(line))
	if m == nil {
		return nil
	}
	var partitions []int32
	for _, found := range kcatPartition.FindAllStringSubmatch(m[2], -1) {
		p, err := strconv.ParseInt(found[1], 10, 32)
		if err != nil {
			return err
		}
		partitions = append(partitions, int32(p))
	}
	select {
	case <-stopping: // all partitions were already reported as revoked
		return nil
	default:
	}
	if m[1] == "assigned" {
		tracker.Assigned(partitions...)
	} else {
		tracker.Revoked(partitions...)
	}
	return nil
}

func (kcat) Admin(context.Context, agent.Request) (agent.Response, error) {
	return agent.Response{}, agent.ErrUnsupported
}
