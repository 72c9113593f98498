package server

import (
	"context"
	"errors"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller/liveness"
	"github.com/felixlog/felix/server/command"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/logsink"
)

// freeMemoryDelay is how long after startup the process returns unused memory to the operating system.
const freeMemoryDelay = 3 * time.Second

// Process holds the operating system inputs and outputs of Main.
type Process = command.Process

// Main runs the felix command line and returns the exit status of the process.
func Main(ctx context.Context, p Process) int {
	return command.Main(ctx, p, command.Server{Version: Version, Run: runNode, Logged: ErrForced})
}

// runNode runs a node until a signal arrives, ctx is done or a listener fails, and then shuts it down. Each further
// signal interrupts one wait of the shutdown.
func runNode(ctx context.Context, src config.Sources, l *config.Loaded, p Process) error {
	sink, toJournal := logsink.New(p.Out), logsink.IsJournal(p.Out, p.Environ)
	defer sink.Flush()
	p.Out = sink // for the banner
	logger, levels, err := config.NewLogger(&l.Config, sink, sink.Audit(), toJournal)
	if err != nil {
		return err
	}
	for _, w := range l.Warnings {
		logger.Named("node").Warn(w)
	}
	warnIfDevModeEnds(l, logger.Named("node"))

	// A signal during startup cancels it.
	starting, cancel := context.WithCancel(ctx)
	defer cancel()
	stop, interrupt := make(chan struct{}), make(chan struct{}, 1)
	done := make(chan struct{})
	var wg sync.WaitGroup
	beginStop := sync.OnceFunc(func() { close(stop); cancel() })
	wg.Go(func() { relaySignals(p.Signals, done, beginStop, interrupt) })
	reloads := make(chan struct{}, 1)
	wg.Go(func() { relayHangups(p, &l.Config, done, beginStop, reloads) })
	defer wg.Wait()
	defer close(done)

	tuneRuntime(&l.Config)
	n, err := openNode(starting, l.Config, nodeOptions{
		Logger: logger, Log: sink, StartTime: p.StartTime,
		DefaultListeners: l.DefaultListeners, LocalhostListeners: l.LocalhostListeners,
	})
	if err != nil {
		select {
		case <-stop:
			if errors.Is(err, context.Canceled) {
				logger.Named("node").Info("stopped during startup")
				return nil
			}
		default:
		}
		return err
	}
	unlink := n.announceDevMode(p)
	// Free the startup garbage so that an idle node stays small. The delay avoids slowing down the first clients.
	freeMemory := time.AfterFunc(freeMemoryDelay, debug.FreeOSMemory)
	defer freeMemory.Stop()

	// Reloads continue during the shutdown, which may keep serving for a long time.
	wg.Go(func() {
		for {
			select {
			case <-reloads:
				n.reload(src, l, levels)
			case <-done:
				return
			}
		}
	})
	failed := n.waitForStop(starting)
	unlink()
	return errors.Join(failed, n.shutdown(context.WithoutCancel(ctx), interrupt))
}

// waitForStop waits until ctx is done or a listener fails.
func (n *Node) waitForStop(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case err := <-n.Failed():
		n.liveness.failed = true
		if errors.Is(err, liveness.ErrRemoved) { // a service manager would restart a process that fails
			n.liveness.removed = true
			n.logger.Info("stopping because this node was removed from the cluster")
			return nil
		}
		n.logger.Error("stopping after a failure", zap.Error(err))
		return err
	}
}

// reload rereads the certificates and the log levels. started is the configuration that src yielded at startup.
func (n *Node) reload(src config.Sources, started *config.Loaded, levels *config.LogFilter) {
	n.certs.Reload()
	l, err := config.Load(src)
	if err == nil {
		err = levels.Set(l.Config.LogLevels)
	}
	if err != nil {
		n.logger.Error("invalid configuration; keeping the previous log levels", zap.Error(err))
		return
	}
	if names := l.NeedsRestart(started); len(names) > 0 {
		n.logger.Warn("some changed settings take effect only after a restart", zap.Strings("settings", names))
	}
	n.logger.Info("configuration reloaded", zap.String("log", l.Config.LogLevels), zap.String("from", l.Origins["log"]))
}

// relayHangups handles SIGHUP until done is closed. It calls stop if the node ends with its terminal, and otherwise
// sends on reloads. It never interrupts a shutdown, because both the shell and the kernel report a closed terminal.
func relayHangups(p Process, c *config.Config, done <-chan struct{}, stop func(), reloads chan<- struct{}) {
	inLocalCluster := c.SharedDevDir != ""
	endsWithTerminal := c.Development && !inLocalCluster && !config.InImage(p.Environ) && p.InForeground != nil
	for {
		select {
		case <-done:
			return
		case <-p.Reloads:
		}
		if endsWithTerminal && p.InForeground() {
			stop()
			continue
		}
		select {
		case reloads <- struct{}{}:
		default: // a reload is already pending
		}
	}
}

// relaySignals calls first for the first signal and sends on interrupt for each later one, until done is closed.
func relaySignals(signals <-chan os.Signal, done <-chan struct{}, first func(), interrupt chan<- struct{}) {
	begun := false
	for {
		select {
		case <-done:
			return
		case <-signals:
		}
		if !begun {
			begun = true
			first()
			continue
		}
		select {
		case interrupt <- struct{}{}:
		default: // an interrupt is already pending
		}
	}
}
