package server

import (
	"testing"

	"github.com/felixlog/felix/server/internal/config"
)

func TestDiskConcurrencyFitsDescriptorsAndMemory(t *testing.T) {
	for name, c := range map[string]struct {
		descriptors, openSegments int
		budgetBytes               int64
		want                      int
	}{
		"large machine":     {65_536, 0, 8 << 30, 32},
		"small container":   {65_536, 0, 128 << 20, 8},
		"common ulimit":     {1024, 0, 8 << 30, 8},
		"few open segments": {65_536, 48, 8 << 30, 6},
		"smallest node":     {minDescriptors, 0, 16 << 20, 4},
	} {
		n := &Node{descriptors: divideDescriptors(c.descriptors, c.openSegments, 0, false, false)}
		n.config = config.Config{MemoryBudgetBytes: c.budgetBytes}
		if got := n.diskConcurrency(); got != c.want {
			t.Errorf("%s: %d workers, want %d", name, got, c.want)
		}
	}
}
