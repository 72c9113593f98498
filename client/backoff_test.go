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
