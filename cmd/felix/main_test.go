package main

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

// asFelix is a variable that makes the test binary, and thus the nodes of a cluster, run main.
const asFelix = "TEST_RUNS_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(asFelix) != "" {
		main()
	}
	m.Run()
}

// command returns a felix command that keeps its files in dir. The shell first runs prelude.
func command(t *testing.T, dir, prelude string, args ...string) *exec.Cmd {
	self, err := os.Executable()
	testutil.Must(t, err)
	args = append(args, "--data-dir", filepath.Join(dir, "data"), "--ready-file", filepath.Join(dir, "ready"))
	cmd := exec.CommandContext(t.Context(), "/bin/sh", append([]string{"-c", prelude + `exec "$@"`, "sh", self}, args...)...)
	cmd.Env, cmd.Stderr = []string{asFelix + "=1", "HOME=" + dir}, t.Output()
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	return cmd
}

// start returns when the command has written its ready file in dir.
func start(t *testing.T, dir string, cmd *exec.Cmd) {
	testutil.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	testutil.Within(t, time.Minute, func() error {
		_, err := os.Stat(filepath.Join(dir, "ready"))
		return err
	})
}

func TestClosedTerminalStopsTheNodesOfAClusterCleanly(t *testing.T) {
	testutil.SlowWithRace(t)
	dir := t.TempDir()
	// A child inherits an ignored signal, but not a handled one. This test may itself run under nohup.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	cmd := command(t, dir, "", "cluster", "--nodes=1", "--free-ports")
	start(t, dir, cmd)
	for range 2 { // from the shell and from the kernel
		testutil.Must(t, cmd.Process.Signal(syscall.SIGHUP))
	}
	testutil.Must(t, cmd.Wait())
	if log := testutil.ReadFile(t, filepath.Join(dir, "data", "node-1.log")); !strings.Contains(log, "drain complete") {
		t.Errorf("the node did not stop cleanly:\n%s", log)
	}
}

func TestClusterUnderNohupOutlivesItsTerminal(t *testing.T) {
	testutil.SlowWithRace(t)
	dir := t.TempDir()
	cmd := command(t, dir, `trap "" HUP; `, "cluster", "--nodes=1", "--free-ports")
	out, err := os.Create(filepath.Join(dir, "out"))
	testutil.Must(t, err)
	defer out.Close()
	cmd.Stdout = out
	start(t, dir, cmd)
	testutil.Must(t, cmd.Process.Signal(syscall.SIGHUP))

	// Only a cluster that is not stopping reports a lost node.
	var pid int
	_, err = fmt.Sscan(testutil.ReadFile(t, filepath.Join(dir, "data", "node-1", "LOCK")), &pid)
	testutil.Must(t, err)
	testutil.Must(t, syscall.Kill(pid, syscall.SIGKILL))
	testutil.Within(t, time.Minute, func() error {
		if text := testutil.ReadFile(t, out.Name()); !strings.Contains(text, "node-1 is down") {
			return fmt.Errorf("got %q", text)
		}
		return nil
	})
}

// serveToPipe starts a node whose output is a pipe, and returns the pipe's other end.
func serveToPipe(t *testing.T) (cmd *exec.Cmd, r *os.File) {
	dir := t.TempDir()
	cmd = command(t, dir, "", "serve", "--kafka-listen=127.0.0.1:0", "--native-listen=", "--api-listen=",
		"--metrics-listen=", "--http-listen=", "--schema-registry-listen=")
	r, w, err := os.Pipe()
	testutil.Must(t, err)
	t.Cleanup(func() { r.Close(); w.Close() })
	cmd.Stdout, cmd.Stderr = w, w
	start(t, dir, cmd)
	return cmd, r
}

func TestNodeStopsCleanlyAfterTheReaderOfItsLogHasExited(t *testing.T) {
	testutil.SlowWithRace(t)
	cmd, r := serveToPipe(t)
	testutil.Must(t, r.Close())
	testutil.Must(t, cmd.Process.Signal(syscall.SIGTERM))
	testutil.Must(t, cmd.Wait())
}

func TestServeHandlesHangupWhenAFlagComesFirst(t *testing.T) {
	defer signal.Reset(os.Interrupt, syscall.SIGTERM, syscall.SIGPIPE, syscall.SIGHUP)
	for _, args := range []string{"--config felix.yml serve", "--config=felix.yml serve", "--data-dir cluster serve"} {
		_, reloads := handleSignals(strings.Fields(args))
		testutil.Must(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
		select {
		case <-reloads:
		case <-time.After(time.Minute):
			t.Fatalf("felix %s did not get the request to reload", args)
		}
	}
}

func TestUnitRestartsANodeThatAnEarlyReloadHasKilled(t *testing.T) {
	const setting = "\nRestartForceExitStatus=SIGHUP\n"
	if !strings.Contains(testutil.ReadFile(t, "../../deploy/systemd/felix.service"), setting) {
		t.Errorf("the unit lacks %q", setting)
	}
}
