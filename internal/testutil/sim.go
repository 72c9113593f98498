package testutil

import (
	"os"
	"strconv"
	"testing"
)

// SimSeeds returns the seeds of a simulation: 1 to n, or 1 to short with -short. FELIX_SIM_SEED selects one seed
// instead, or the first of FELIX_SIM_SEEDS consecutive seeds.
func SimSeeds(t testing.TB, n, short int) []uint64 {
	if testing.Short() {
		n = short
	}
	first := uint64(1)
	if seed, ok := envUint(t, "FELIX_SIM_SEED"); ok {
		count, _ := envUint(t, "FELIX_SIM_SEEDS")
		first, n = seed, max(1, int(count))
	}
	seeds := make([]uint64, n)
	for i := range seeds {
		seeds[i] = first + uint64(i)
	}
	return seeds
}

// Reduced reports whether a test that takes minutes at its full size should use a smaller one. That is so with -short,
// and with the race detector, which makes such a test several times slower.
func Reduced() bool { return testing.Short() || RaceEnabled }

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
