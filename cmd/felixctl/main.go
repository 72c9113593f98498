package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/ctl"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// Turn a closed standard output into a write error, so that the command can still wait for in-flight records.
	signal.Ignore(syscall.SIGPIPE)
	// Restore default signal handling after the first signal, so that a second one kills the process.
	context.AfterFunc(ctx, stop)
	status := ctl.Main(ctx, cli.Process{
		Args: os.Args[1:], Environ: os.Environ(), In: os.Stdin, Out: os.Stdout, Err: os.Stderr,
		InTerminal: cli.IsTerminal(os.Stdin), OutTerminal: cli.IsTerminal(os.Stdout),
		ErrTerminal: cli.IsTerminal(os.Stderr),
	})
	stop()
	os.Exit(status)
}
