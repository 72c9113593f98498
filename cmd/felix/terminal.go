package main

import (
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// watchForeground returns the function for server.Process.InForeground. Call it before handling any signal, which
// hides that the signal was ignored.
func watchForeground() func() bool {
	// nohup ignores SIGHUP. A script that starts a command with & leaves it in its own process group, but ignores
	// SIGINT for it. Process 1 is the command of a container, even if it has a terminal.
	if signal.Ignored(syscall.SIGHUP) || signal.Ignored(syscall.SIGINT) || os.Getpid() == 1 {
		return nil
	}
	atStart, _ := inForeground()
	return func() bool {
		if now, hasTerminal := inForeground(); hasTerminal {
			return now
		}
		return atStart // a closed terminal can no longer be queried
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
