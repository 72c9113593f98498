package main

import (
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/internal/testutil"
)

// openTerminal returns both ends of a new pseudoterminal.
func openTerminal(t *testing.T) (window, tty *os.File) {
	window, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	testutil.Must(t, err)
	testutil.Must(t, unix.IoctlSetPointerInt(int(window.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(int(window.Fd()), unix.TIOCGPTN)
	testutil.Must(t, err)
	tty, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	testutil.Must(t, err)
	t.Cleanup(func() { window.Close(); tty.Close() })
	return window, tty
}

func TestClosedTerminalStopsOnlyADevelopmentNodeInItsForeground(t *testing.T) {
	testutil.SlowWithRace(t)
	// A child inherits an ignored signal, but not a handled one. This test may itself run in the background.
	handled := make(chan os.Signal, 1)
	signal.Notify(handled, syscall.SIGHUP, syscall.SIGINT)
	defer signal.Stop(handled)
	const stops, reloads = "drain complete", "configuration reloaded"
	for name, c := range map[string]struct{ prelude, want string }{
		"foreground":  {"", stops},
		"nohup":       {`trap "" HUP; `, reloads},
		"no terminal": {"exec </dev/null; ", reloads},
		"container":   {"export FELIX_IMAGE_CONFIG_DIR=; ", reloads},
		"production":  {`"$1" init --dir "$HOME/c" n@127.0.0.1; export FELIX_CONFIG=$HOME/c/n/felix.yml; `, reloads},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			cmd := command(t, dir, c.prelude, "serve", "--kafka-listen=127.0.0.1:0", "--native-listen=127.0.0.1:0",
				"--api-listen=127.0.0.1:0", "--metrics-listen=", "--http-listen=", "--schema-registry-listen=")
			out, err := os.Create(filepath.Join(dir, "out"))
			testutil.Must(t, err)
			defer out.Close()
			window, tty := openTerminal(t)
			cmd.Stdin, cmd.Stdout, cmd.SysProcAttr = tty, out, &syscall.SysProcAttr{Setsid: true, Setctty: true}
			start(t, dir, cmd)
			testutil.Must(t, window.Close())
			testutil.Must(t, cmd.Process.Signal(syscall.SIGHUP)) // as the shell does, in addition to the kernel
			testutil.Within(t, time.Minute, func() error {
				if text := testutil.ReadFile(t, out.Name()); !strings.Contains(text, c.want) {
					return fmt.Errorf("no %q in:\n%s", c.want, text)
				}
				return nil
			})
			if c.want == stops {
				testutil.Must(t, cmd.Wait())
			} else if text := testutil.ReadFile(t, out.Name()); strings.Contains(text, "draining") {
				t.Errorf("the node stopped:\n%s", text)
			}
		})
	}
}

func TestClosedTerminalCountsWithItsLatestForegroundJob(t *testing.T) {
	for _, atEnd := range []bool{true, false} { // after fg, and after bg
		synctest.Test(t, func(t *testing.T) {
			var foreground, closed atomic.Bool
			foreground.Store(!atEnd)
			wasInForeground := trackForeground(func() (bool, bool) {
				return foreground.Load() && !closed.Load(), !closed.Load()
			})
			time.Sleep(time.Minute)
			foreground.Store(atEnd)
			time.Sleep(time.Second)
			closed.Store(true)
			time.Sleep(time.Second)
			if got := wasInForeground(); got != atEnd {
				t.Errorf("got %t, want %t", got, atEnd)
			}
		})
	}
}

func TestLinesHavePrioritiesOnlyInTheJournal(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, stream := range []string{"out", "."} {
		dir := t.TempDir()
		// The node logs a warning about the variable, and then fails.
		prelude := `cd; exec >out 2>&1; export FELIX_UNKNOWN=1 JOURNAL_STREAM=$(stat -c %d:%i ` + stream + `); `
		cmd := command(t, dir, prelude, "serve")
		cmd.Args = append(cmd.Args, "--data-dir", "out/data")
		if cmd.Run() == nil {
			t.Fatal("the node has started")
		}
		var got string
		text := testutil.ReadFile(t, filepath.Join(dir, "out"))
		for line := range strings.Lines(text) {
			if strings.HasPrefix(line, "<") && !strings.HasSuffix(got, line[:3]) { // the machine may cause more warnings
				got += line[:3]
			}
		}
		if want := map[string]string{"out": "<4><3>"}[stream]; got != want {
			t.Errorf("got the priorities %q, want %q, in:\n%s", got, want, text)
		}
	}
}
