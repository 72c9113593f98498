package testutil

import (
	"testing"
	"time"
)

// elapsedSlack covers the fake time that passes while QUIC paces its packets and delays its acknowledgements.
const elapsedSlack = 30 * time.Millisecond

// ExpectElapsed fails the test unless want has just passed since start. Call it after a blocking call, to check that a
// timeout fired neither early nor late. It requires the fake time of testing/synctest.
func ExpectElapsed(t testing.TB, start time.Time, want time.Duration) {
	t.Helper()
	if got := time.Since(start); got < want || got > want+elapsedSlack {
		t.Errorf("%v elapsed, want %v", got, want)
	}
}
