package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/felixlog/felix/server"
)

func main() {
	start := time.Now()
	signals := make(chan os.Signal, 4)
	if len(os.Args) < 2 || os.Args[1] != "log" { // the log tools are safe to kill at any point
		signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	}
	reloads := make(chan os.Signal, 1)
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		signal.Notify(reloads, syscall.SIGHUP)
	}
	// The nodes of a cluster do not get the signal of a closed terminal, so it must stop them. nohup ignores the signal.
	if len(os.Args) > 1 && os.Args[1] == "cluster" && !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}
	os.Exit(server.Main(context.Background(), server.Process{
		Args: os.Args[1:], Environ: os.Environ(), In: os.Stdin, Out: os.Stdout, Err: os.Stderr,
		Signals: signals, Reloads: reloads, StartTime: start,
	}))
}
