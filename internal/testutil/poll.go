package testutil

import (
	"testing"
	"time"
)

// Eventually polls cond until it returns true, and fails the test after one minute. desc describes the condition.
func Eventually(t testing.TB, desc string, cond func() bool) {
	t.Helper()
	EventuallyWithin(t, time.Minute, desc, cond)
}

// EventuallyWithin is like Eventually with an explicit timeout.
func EventuallyWithin(t testing.TB, timeout time.Duration, desc string, cond func() bool) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for delay := time.Millisecond; !cond(); delay = min(delay+delay/4, 50*time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("condition not met within %v: %s", timeout, desc)
		}
		time.Sleep(delay)
	}
}

// Within repeats check four times per second until it succeeds, and fails the test with its last error after limit.
// It suits tests on fake time, in which more frequent attempts would only cost CPU time.
func Within(t testing.TB, limit time.Duration, check func() error) {
	t.Helper()
	deadline := time.Now().Add(limit)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
		time.Sleep(250 * time.Millisecond)
	}
}
