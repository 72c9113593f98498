package main

import (
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const foregroundPollInterval = 500 * time.Millisecond

// watchForeground returns the function for server.Process.InForeground. Call it before handling any signal, which
// hides that the signal was ignored.
func watchForeground() func() bool {
	// nohup ignores SIGHUP. A script that starts a command with & leaves it in its own process group, but ignores
	// SIGINT for it. Process 1 is the command of a container, even if it has a terminal.
	if signal.Ignored(syscall.SIGHUP) || signal.Ignored(syscall.SIGINT) || os.Getpid() == 1 {
		return nil
	}
	return trackForeground(inForeground)
}

// trackForeground returns a function that reports the result of query, or its last one before the terminal was closed.
// A closed terminal can no longer be queried, and fg sends no signal to a running job, so it polls until then.
func trackForeground(query func() (foreground, hasTerminal bool)) func() bool {
	var last atomic.Bool
	update := func() bool {
		foreground, hasTerminal := query()
		if hasTerminal {
			last.Store(foreground)
		}
		return hasTerminal
	}
	var poll func()
	poll = func() {
		if update() {
			time.AfterFunc(foregroundPollInterval, poll)
		}
	}
	poll()
	return func() bool {
		update()
		return last.Load()
	}
}

// inForeground reports whether a standard stream is the controlling terminal, with this process in its foreground.
func inForeground() (foreground, hasTerminal bool) {
	for fd := range 3 {
		if group, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err == nil && group > 0 {
			return group == syscall.Getpgrp(), true
		}
	}
	return false, false
}
