package server

import (
	"os"
	"runtime/debug"

	"github.com/felixlog/felix/server/internal/config"
)

const (
	// memoryOverhead is added to the memory budget to get the Go memory limit. It covers code, shards and
	// connections.
	memoryOverhead = 256 << 20
	// gcPercent is the default GOGC. Hot paths reuse their buffers, so a higher value would only make an idle node
	// larger.
	gcPercent = 100
)

// tuneRuntime configures the garbage collector, unless GOGC or GOMEMLIMIT is set in the environment.
func tuneRuntime(c *config.Config) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(c.MemoryBudgetBytes + c.Storage.HotTailBytes + memoryOverhead)
	}
}
