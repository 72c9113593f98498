package supervisor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/felixlog/felix/internal/devlink"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/devmode"
	"github.com/felixlog/felix/server/internal/provision"
)

const readyPollInterval = 20 * time.Millisecond

// Options configures Run.
type Options struct {
	Cluster    provision.Local
	ReadyFile  string // optional
	Executable string // the felix binary
	Environ    []string
	Out        io.Writer
	// Signals stops the nodes: gracefully on the first signal, and with SIGKILL on a later one except SIGHUP.
	Signals <-chan os.Signal
}

type supervisor struct {
	Options
	running []*node
	linked  bool // felixctl finds the cluster through package devlink
	exited  chan *node
	wg      sync.WaitGroup
}

// Run creates the cluster if necessary, and runs it until a signal arrives or ctx is done.
func Run(ctx context.Context, opts Options) (err error) {
	lock, err := datadir.Acquire(opts.Cluster.Dir)
	if err != nil {
		return err
	}
	s := &supervisor{Options: opts, exited: make(chan *node)}
	defer func() { err = errors.Join(err, s.removeReadyFile(), s.stop(), lock.Release()) }()
	if err := s.start(ctx); err != nil {
		return err
	}
	ticker := time.NewTicker(readyPollInterval)
	defer ticker.Stop()
	for poll := ticker.C; ; { // poll is nil once the cluster is ready
		select {
		case <-ctx.Done():
			return nil
		case <-s.Signals:
			return nil
		case n := <-s.exited:
			s.forget(n)
			if poll != nil {
				return n.exitError()
			}
			s.printf("%s is down (%s). Restart it with:\n  %s serve --config %s\n", n.ID, n.cmd.ProcessState,
				s.Executable, n.Config)
		case <-poll:
			if slices.ContainsFunc(s.running, func(n *node) bool { return !n.readAddresses() }) {
				continue
			}
			poll = nil
			if err := s.announce(); err != nil {
				return err
			}
		}
	}
}

func (s *supervisor) start(ctx context.Context) error {
	c := s.Cluster
	if c.ExistingNodes() == 0 {
		if err := c.WriteConfigs(ctx); err != nil {
			return err
		}
	}
	// The previous run's context may name ports that now belong to another program.
	if err := errors.Join(s.removeReadyFile(), os.RemoveAll(s.contextFile()), c.IssueCerts()); err != nil {
		return err
	}
	s.printf("Starting the nodes. Their logs are in %s.\n", filepath.Join(c.Dir, "node-*.log"))
	for i := range c.Nodes {
		id := provision.NodeID(i)
		base := filepath.Join(c.Dir, id)
		n := &node{ID: id, Config: c.ConfigFile(i), logFile: base + ".log", readyFile: base + ".ready"}
		if err := n.start(context.WithoutCancel(ctx), &s.Options); err != nil {
			return err
		}
		s.running = append(s.running, n)
		s.wg.Go(func() {
			_ = n.cmd.Wait() // the receiver reports ProcessState
			s.exited <- n
		})
	}
	return nil
}

// announce writes the felixctl configuration and the ready file, and prints the banner.
func (s *supervisor) announce() error {
	first, err := config.Load(config.Sources{ConfigFile: s.running[0].Config, Environ: s.Environ})
	if err != nil {
		return err
	}
	var addrs []devmode.Addresses
	for _, n := range s.running {
		addrs = append(addrs, devmode.Addresses{
			Kafka: n.Kafka, Native: n.Native, API: n.API, SchemaRegistry: n.SchemaRegistry,
		})
	}
	if err := devmode.WriteClusterConfig(&first.Config, addrs); err != nil {
		return err
	}
	s.linked = devlink.Create(s.Environ, first.Config.APIListen, s.contextFile())
	// The banner suggests killing the first node, so it links to the console of the last one.
	last, err := config.Load(config.Sources{ConfigFile: s.running[len(s.running)-1].Config, Environ: s.Environ})
	if err != nil {
		return err
	}
	s.printBanner(devmode.ConsoleLines(&last.Config))
	if s.ReadyFile == "" {
		return nil
	}
	text, err := json.Marshal(map[string][]*node{"nodes": s.running})
	if err != nil {
		return err
	}
	return datadir.WriteFileNoSync(s.ReadyFile, append(text, '\n'), 0o644)
}

func (s *supervisor) contextFile() string {
	return devmode.Files{Dir: s.Cluster.DevDir()}.FelixctlConfig()
}

func (s *supervisor) printBanner(console string) {
	var table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 0, 3, ' ', 0)
	_, _ = fmt.Fprintln(w, "    NODE\tPID\tKAFKA\tNATIVE\tAPI\tSCHEMAS\tHTTP\tMETRICS")
	for _, n := range s.running {
		_, _ = fmt.Fprintf(w, "    %s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\n", n.ID, n.PID, n.Kafka, n.Native, n.API,
			cmp.Or(n.SchemaRegistry, "off: see its log"), cmp.Or(n.HTTP, "off"), n.Metrics)
	}
	_ = w.Flush()
	s.printf(`
  A Felix cluster is running in development mode with its data in %s.

%s
%s  Try it in another terminal:
%s    %[5]s topic create orders --partitions 3
    echo hello | %[5]s produce orders
    kill -9 %[6]d
    %[5]s consume orders --exit
    %[5]s cluster status

  Press Ctrl-C to stop all nodes.

`, s.Cluster.Dir, &table, console, devmode.Files{Dir: s.Cluster.DevDir()}.ExportLine(s.linked),
		devmode.Felixctl(os.Args[0]), s.running[0].PID)
}

// stop stops the running nodes and waits for them.
func (s *supervisor) stop() (err error) {
	defer s.wg.Wait()
	s.signal(syscall.SIGTERM)
	s.signal(syscall.SIGCONT) // a paused node cannot shut down
	for len(s.running) > 0 {
		select {
		case sig := <-s.Signals:
			if sig != syscall.SIGHUP { // both the shell and the kernel report a closed terminal
				s.signal(syscall.SIGKILL)
			}
		case n := <-s.exited:
			s.forget(n)
			if n.cmd.ProcessState.ExitCode() > 0 {
				err = errors.Join(err, n.exitError())
			}
		}
	}
	return err
}

func (s *supervisor) signal(sig syscall.Signal) {
	for _, n := range s.running {
		_ = n.cmd.Process.Signal(sig) // fails only if the node has just exited
	}
}

func (s *supervisor) forget(n *node) {
	s.running = slices.DeleteFunc(s.running, func(other *node) bool { return other == n })
}

func (s *supervisor) removeReadyFile() error {
	if err := os.Remove(s.ReadyFile); s.ReadyFile != "" && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

func (s *supervisor) printf(format string, args ...any) { _, _ = fmt.Fprintf(s.Out, format, args...) }
