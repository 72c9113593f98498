package client

import (
	"math"
	"testing"
	"time"
)

// The delay stays within its limits and does not overflow after many failures.
func TestBackoff(t *testing.T) {
	for _, b := range []backoff{
		{minDelay: 50 * time.Millisecond, maxDelay: 2 * time.Second},
		{minDelay: 1, maxDelay: 1},
		{minDelay: 50 * time.Hour, maxDelay: 1000 * time.Hour},
		{minDelay: 1, maxDelay: math.MaxInt64},
	} {
		for range 100 {
			if wait := b.next(nil); wait < 0 || wait > b.maxDelay {
				t.Fatalf("delay %v after %d failures, want at most %v", wait, b.failures, b.maxDelay)
			}
		}
	}
}

func TestOnlyTheFirstRedirectsAreFollowedImmediately(t *testing.T) {
	b, redirect := backoff{minDelay: time.Hour, maxDelay: time.Hour}, &Error{Code: CodeNotLeader}
	total := func() (d time.Duration) {
		for range redirectRetries {
			d += b.next(redirect)
		}
		return d
	}
	if first, later := total(), total(); first > 100*time.Millisecond || later < time.Second {
		t.Errorf("waited %v for the first redirects and %v for later ones", first, later)
	}
}
