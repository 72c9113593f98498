package streams

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

// AppOptions configures an App.
type AppOptions struct {
	Dir       string   // holds state/ and the logs of all runs
	Settings  []string // name=value overrides of the defaults in WordCount.java
	OldClient bool     // use Kafka Streams 4.2
}

// App manages a restartable instance of the word count application. It is not safe for concurrent use.
type App struct {
	o     AppOptions
	job   *Job
	runs  int
	child *harness.Process // nil when not running
}

// NewApp returns an unstarted instance that processes job's topics.
func NewApp(job *Job, o AppOptions) *App { return &App{o: o, job: job} }

// Start starts the instance without waiting for it to be ready.
func (a *App) Start() error {
	if err := os.MkdirAll(a.o.Dir, 0o755); err != nil {
		return err
	}
	a.runs++
	argv := append([]string{"java"}, driver.JVMFlags()...)
	argv = append(argv, "-Dorg.slf4j.simpleLogger.showDateTime=true",
		"-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
		"-Djava.io.tmpdir="+a.o.Dir) // a killed process leaves its temporary files behind
	argv = append(argv, a.job.mode.javaArgs(a.o)...)
	argv = append(argv, a.job.addr, a.job.inputTopic(), a.job.outputTopic(),
		"application.id="+a.job.ID, "state.dir="+a.stateDir(), "processing.guarantee="+string(a.job.mode))
	var err error
	a.child, err = harness.StartProcess(a.logPath(a.runs), append(argv, a.o.Settings...)...)
	return err
}

func (a *App) stateDir() string { return filepath.Join(a.o.Dir, "state") }

func (a *App) logPath(run int) string { return filepath.Join(a.o.Dir, fmt.Sprintf("run-%d.log", run)) }

// AwaitRunning waits until the current process logs that it has reached the RUNNING state.
func (a *App) AwaitRunning(ctx context.Context) error {
	return a.child.WaitReady(ctx, func() bool {
		b, err := os.ReadFile(a.logPath(a.runs))
		return err == nil && bytes.Contains(b, []byte("state RUNNING\n"))
	})
}

// CheckAlive returns an error if the instance exited unexpectedly.
func (a *App) CheckAlive() error {
	if a.child == nil {
		return nil
	}
	return a.child.CheckAlive()
}

// Close shuts the application down cleanly if it is running. It returns an error if the application does not commit
// and exit in time.
func (a *App) Close() error {
	if a.child == nil {
		return nil
	}
	child := a.child
	a.child = nil
	code, err := child.Stop()
	if err == nil && code != 0 {
		err = fmt.Errorf("the application closed with exit code %d:\n%s", code, child.LogTail())
	}
	return err
}

// KillIfRunning is like Kill but does nothing if the application is not running. It is used for cleanup.
func (a *App) KillIfRunning() error {
	if a.child == nil {
		return nil
	}
	return a.Kill()
}

// Kill terminates the application with SIGKILL.
func (a *App) Kill() error {
	if a.child == nil {
		return errors.New("application is not running")
	}
	child := a.child
	a.child = nil
	return child.Kill()
}

// dirtyCloseMessages are logged by Kafka Streams when it closes tasks without committing, because it was removed from
// the group or a write or commit failed. Records since the last commit are then reprocessed, which at-least-once
// allows.
var dirtyCloseMessages = [][]byte{
	[]byte("the thread is being fenced"), []byte("lost due to missed rebalance"), []byte("close the task as dirty"),
	[]byte("will be cleaned and revived"), []byte("will be closed and revived"),
}

// DirtyCloses returns how many times, across all runs, the application logged that it closed tasks without
// committing.
func (a *App) DirtyCloses() (int, error) {
	n := 0
	for run := 1; run <= a.runs; run++ {
		b, err := os.ReadFile(a.logPath(run))
		if err != nil {
			return 0, err
		}
		for line := range bytes.Lines(b) {
			if slices.ContainsFunc(dirtyCloseMessages, func(text []byte) bool { return bytes.Contains(line, text) }) {
				n++
			}
		}
	}
	return n, nil
}

// Wipe deletes a stopped instance's local state, forcing the next run to restore it from the changelog topic.
func (a *App) Wipe() error { return os.RemoveAll(a.stateDir()) }
