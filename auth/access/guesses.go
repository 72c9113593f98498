package access

import (
	"context"
	"errors"
	"hash/maphash"
	"net/netip"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
)

// An address may fail 10 times for one user and then once per second. For all users together, it may fail 100 times
// and then 10 times per second.
const (
	userFailureCost    = time.Second
	addressFailureCost = 100 * time.Millisecond
	failureAllowance   = 10 * time.Second
	// maxDelay is the longest that an attempt waits before it is rejected.
	maxDelay = 5 * time.Second
	// guessBuckets fixes the limiter's memory. Keys that collide share a limit.
	guessBuckets = 1 << 14
)

// LimitGuesses calls check and counts an error as a failed guess. After many failures from an address, it delays check
// or returns ErrThrottled. Delaying lets a valid client succeed while a misconfigured one retries from the same host.
func (a *Authority) LimitGuesses(ctx context.Context, at Attempt, check func() error) error {
	l := a.guesses
	user, address := l.bucketsOf(at)
	delay := l.reserve(user, address)
	if delay > maxDelay {
		return ErrThrottled
	}
	if delay > 0 {
		if await.Sleep(ctx, delay) != nil {
			return ErrThrottled
		}
	}
	err := check()
	l.mu.Lock()
	defer l.mu.Unlock()
	switch failed := err != nil && !errors.Is(err, ErrThrottled); {
	case failed && delay <= 0:
		l.chargeLocked(user, address)
	case !failed && delay > 0:
		*user, *address = *user-userFailureCost, *address-addressFailureCost
	}
	return err
}

// guessLimiter is a table of leaky buckets (GCRA). Each holds the time since start at which it will be empty.
type guessLimiter struct {
	seed  maphash.Seed
	start time.Time

	mu               sync.Mutex
	users, addresses [guessBuckets]time.Duration
}

func newGuessLimiter() *guessLimiter {
	return &guessLimiter{seed: maphash.MakeSeed(), start: time.Now()}
}

func (l *guessLimiter) bucketsOf(at Attempt) (user, address *time.Duration) {
	if at.From = at.From.Unmap(); at.From.Is6() { // one host usually controls a whole /64
		at.From = netip.PrefixFrom(at.From, 64).Masked().Addr()
	}
	return &l.users[maphash.Comparable(l.seed, at)%guessBuckets],
		&l.addresses[maphash.Comparable(l.seed, at.From)%guessBuckets]
}

// reserve returns how long an attempt must wait. One that will wait is charged in advance, to space out the waiters.
func (l *guessLimiter) reserve(user, address *time.Duration) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	delay := max(*user+userFailureCost, *address+addressFailureCost) - time.Since(l.start) - failureAllowance
	if delay > 0 && delay <= maxDelay {
		l.chargeLocked(user, address)
	}
	return delay
}

func (l *guessLimiter) chargeLocked(user, address *time.Duration) {
	now := time.Since(l.start)
	*user, *address = max(*user, now)+userFailureCost, max(*address, now)+addressFailureCost
}
