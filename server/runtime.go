package server

import (
	"os"
	"runtime/debug"

	"github.com/felixlog/felix/server/internal/config"
)

const (
	// baseMemoryBytes is the approximate memory that the Go runtime manages for an empty node.
	baseMemoryBytes = 16 << 20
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
		// The extra half is for garbage and temporary buffers.
		debug.SetMemoryLimit(c.MemoryBudgetBytes + c.MemoryBudgetBytes/2 + baseMemoryBytes)
	}
}
