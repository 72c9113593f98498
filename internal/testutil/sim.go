package testutil

import (
	"os"
	"strconv"
	"testing"
)

// SimSeeds returns the seeds that a simulation should run: only FELIX_SIM_SEED if it is set, and otherwise 1 to n, or
// 1 to short with -short.
func SimSeeds(t testing.TB, n, short int) []uint64 {
	if seed, ok := envUint(t, "FELIX_SIM_SEED"); ok {
		return []uint64{seed}
	}
	if testing.Short() {
		n = short
	}
	seeds := make([]uint64, n)
	for i := range seeds {
		seeds[i] = uint64(i + 1)
	}
	return seeds
}

// SimSteps returns the length of a simulation run: FELIX_SIM_STEPS if it is set, and otherwise fallback.
func SimSteps(t testing.TB, fallback int) int {
	if steps, ok := envUint(t, "FELIX_SIM_STEPS"); ok {
		return int(steps)
	}
	return fallback
}

// envUint parses a numeric environment variable. It returns false if the variable is unset, and also marks the test
// as failed if the value is invalid.
func envUint(t testing.TB, name string) (uint64, bool) {
	value := os.Getenv(name)
	n, err := strconv.ParseUint(value, 10, 64)
	if value != "" && err != nil {
		t.Errorf("invalid %s: %v", name, err)
	}
	return n, err == nil
}
