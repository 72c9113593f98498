package campaign

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

const (
	// ProgressTimeout is how long a client may take to resume after a restart.
	ProgressTimeout = 30 * time.Second
	// StartTimeout is how long the server may take to start or stop.
	StartTimeout = 60 * time.Second
	// StartupKillChance is the probability that the server is killed again during start-up.
	StartupKillChance = 0.2
	// CleanRestartChance is the probability that a graceful restart precedes a kill, which tests crash recovery on
	// the files left by a clean shutdown.
	CleanRestartChance = 0.15
)

// Exit codes of `felix log verify` for clean data and for data that start-up will repair.
const (
	VerifyClean  = 0
	VerifyRepair = 6
)

// FsyncMode returns the mode given by -fsync, or else one selected by the seed.
func (o Options) FsyncMode() string {
	if o.Fsync != "" {
		return o.Fsync
	}
	return []string{"periodic", "none", "on_commit"}[o.Seed%3]
}

// CoresEnv prints and returns the GOMAXPROCS variable of a node, which is numbered from 1. The seed selects it, unless
// the campaign's own environment sets it. Only every third node can get too few cores for parallel replication.
func (o Options) CoresEnv(node int) string {
	choices := []string{"8", "12", "16"}
	if node%3 == 0 {
		choices = []string{"2", "2", "8", "16"}
	}
	choice := choices[rand.New(rand.NewPCG(o.Seed, uint64(node))).IntN(len(choices))]
	env := "GOMAXPROCS=" + cmp.Or(os.Getenv("GOMAXPROCS"), choice)
	fmt.Printf("node-%d has %s\n", node, env)
	return env
}

// CheckAlive returns an error if the server's process has exited.
func CheckAlive(server harness.Server) error {
	if err := syscall.Kill(server.PID(), 0); err != nil {
		return fmt.Errorf("server exited unexpectedly: %w", err)
	}
	return nil
}

// CheckCleanShutdown records a violation unless `felix log verify` finds the stopped server's data clean.
func (v *Violations) CheckCleanShutdown(ctx context.Context, server harness.Server) {
	if code, out, _, err := VerifyLog(ctx, server.DataDir()); err != nil || code != VerifyClean {
		v.Failf("felix log verify after a clean stop: exit %d, %v\n%s", code, err, out)
	}
}

// StopCleanly sends SIGTERM and waits for the server to exit. Unlike Server.Stop, it never removes the data.
func StopCleanly(server harness.Server) error {
	pid := server.PID()
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return err
	}
	deadline := time.NewTimer(StartTimeout)
	defer deadline.Stop()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		// The harness reaps the process, so it does not linger as a zombie.
		if err := syscall.Kill(pid, 0); errors.Is(err, syscall.ESRCH) {
			return server.Kill() // marks the server as stopped
		}
		select {
		case <-tick.C:
		case <-deadline.C:
			return fmt.Errorf("process %d did not end within %v of SIGTERM", pid, StartTimeout)
		}
	}
}

// StartupKillDelay returns a random delay for StartAndKill, between 1 and 61 ms.
func StartupKillDelay(random *rand.Rand) time.Duration {
	return time.Millisecond + time.Duration(random.Int64N(int64(60*time.Millisecond)))
}

// StartAndKill starts the server and kills it after the given delay, or as soon as it is ready.
func StartAndKill(ctx context.Context, server harness.Server, after time.Duration) error {
	startCtx, cancel := context.WithTimeout(ctx, after)
	defer cancel()
	err := server.Restart(startCtx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err == nil {
		return server.Kill()
	}
	if startCtx.Err() == nil {
		return fmt.Errorf("start: %w", err)
	}
	return nil // Restart killed the server when startCtx expired
}

// VerifyLog runs `felix log verify` and returns its exit code, output and duration.
func VerifyLog(ctx context.Context, dataDir string) (code int, out string, took time.Duration, err error) {
	began := time.Now()
	cmd := exec.CommandContext(ctx, FelixBinary(), "log", "verify", "--data-dir", dataDir)
	var text bytes.Buffer
	cmd.Stdout, cmd.Stderr = &text, &text
	err = cmd.Run()
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.Exited() {
		return exit.ExitCode(), text.String(), time.Since(began), nil
	}
	return 0, text.String(), time.Since(began), err
}

// FelixBinary returns the path of the binary under test.
func FelixBinary() string {
	if bin := os.Getenv("FELIX_BIN"); bin != "" {
		return bin
	}
	return filepath.Join(harness.ModuleDir(), "..", "bin", "felix")
}

// StartServer starts the server selected by PEER under dir. It rejects remote servers, which cannot be killed.
func StartServer(ctx context.Context, o Options, dir string) (harness.Server, error) {
	mode := o.FsyncMode()
	fmt.Printf("fsync mode %s, seed %d, in %s\n", mode, o.Seed, dir)
	server, err := harness.FromEnv(harness.Options{
		Dir:      filepath.Join(dir, "server"),
		FelixEnv: []string{"FELIX_DURABLE_FSYNC_MODE=" + mode, o.CoresEnv(1)},
	})
	if err != nil {
		return nil, err
	}
	if server.DataDir() == "" {
		return nil, harness.ErrRemote
	}
	return server, server.Start(ctx)
}

// KillAndRestart kills the server and starts it again. It fails if the server had already exited.
func KillAndRestart(ctx context.Context, server harness.Server) error {
	if err := CheckAlive(server); err != nil {
		return err
	}
	if err := server.Kill(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, StartTimeout)
	defer cancel()
	return server.Restart(ctx)
}
