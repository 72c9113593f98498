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
