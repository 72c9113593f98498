package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	args := os.Args[1:]
	var err error
	switch {
	case len(args) > 0 && args[0] == "load":
		err = load.Run(ctx, os.Stdin, os.Stdout)
	case len(args) == 4 && args[0] == "floor":
		err = serveFloor(ctx, args[1], args[2], args[3])
	case len(args) == 1 && args[0] == "report":
		err = rewriteDocs(resultsDir(repoRoot()), repoRoot())
	case len(args) == 3 && args[0] == "report":
		err = rewriteDocs(args[1], args[2])
	default:
		err = runBench(ctx, args)
	}
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		stop()
		os.Exit(1) //nolint:gocritic // the deferred stop has run
	}
}

// repoRoot returns the repository root. The working directory must be the root or compat/bench.
func repoRoot() string {
	for _, dir := range []string{".", "../.."} {
		if _, err := os.Stat(filepath.Join(dir, "compat", "bench", "go.mod")); err == nil {
			if abs, err := filepath.Abs(dir); err == nil {
				return abs
			}
		}
	}
	return "."
}

func resultsDir(root string) string { return filepath.Join(root, "compat", "bench", "results") }

// rewriteDocs regenerates the benchmark pages and charts in the repository at root from the results in dir.
func rewriteDocs(dir, root string) error {
	results, err := report.Load(dir)
	if err != nil {
		return err
	}
	return results.UpdateDocs(root)
}
