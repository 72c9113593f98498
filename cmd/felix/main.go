package main

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/felixlog/felix/server"
	felixcmd "github.com/felixlog/felix/server/command"
)

func main() {
	start := time.Now()
	inForeground := watchForeground()
	signals, reloads := handleSignals(os.Args[1:])
	os.Exit(server.Main(context.Background(), server.Process{
		Args: os.Args[1:], Environ: os.Environ(), In: os.Stdin, Out: os.Stdout, Err: os.Stderr,
		Signals: signals, Reloads: reloads, InForeground: inForeground, StartTime: start,
	}))
}

// handleSignals returns the channels of the signals that stop and reload the command in args.
func handleSignals(args []string) (stops, reloads chan os.Signal) {
	path := felixcmd.Path(args)
	is := func(words ...string) bool { return len(path) >= len(words) && slices.Equal(path[:len(words)], words) }
	stops, reloads = make(chan os.Signal, 4), make(chan os.Signal, 1)
	if !is("log") { // the log tools are safe to kill at any point
		signal.Notify(stops, os.Interrupt, syscall.SIGTERM)
	}
	// When the reader of the output exits, a write must fail instead of killing the process. Only the commands that
	// just print should end with their reader, as in `felix log inspect | head`.
	if !is("log", "inspect") && !is("log", "verify") {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	}
	if is("serve") {
		signal.Notify(reloads, syscall.SIGHUP)
	}
	// The nodes of a cluster do not get the signal of a closed terminal, so it must stop them. nohup ignores the signal.
	if is("cluster") && !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(stops, syscall.SIGHUP)
	}
	return stops, reloads
}
