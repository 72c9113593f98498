package testutil

import "testing"

// Slow marks a test or a subtest as too slow for the quick suite. With -short, which `make test` and `make test-race`
// pass, it skips the test. `make verify-full` and `make verify-race` run it.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() && !OverTCP() { // RerunOverTCP passes -short only for the smaller sizes
		t.Skip("slow")
	}
}

// SlowWithRace marks a quick test that the race detector makes too slow. `make test-race` skips it, and `make test` and
// `make verify-race` run it.
func SlowWithRace(t testing.TB) {
	t.Helper()
	if RaceEnabled {
		Slow(t)
	}
}
