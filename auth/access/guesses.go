package access

import (
	"context"
	"errors"
	"hash/maphash"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/connlimit"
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
	// checksPerAddress limits concurrent checks. Each counts as a failure until it succeeds, so more of them would use up
	// the allowance of clients that have the right password.
	checksPerAddress = 4
	// checkQueues is the number of queues that the addresses share.
	checkQueues = 256
)

// LimitGuesses calls check and counts an error as a failed guess. After many failures from an address, it delays check
// or returns ErrThrottled. Delaying lets a valid client succeed while a misconfigured one retries from the same host.
func (a *Authority) LimitGuesses(ctx context.Context, at Attempt, check func() error) error {
	l := a.guesses
	user, address, queue := l.bucketsOf(at)
	select {
	case queue <- struct{}{}:
	case <-time.After(maxDelay): // a check can be slow while the controllers are unreachable
		return ErrThrottled
	case <-ctx.Done():
		return ErrThrottled
	}
	delay := l.reserve(user, address)
	if delay <= 0 {
		defer func() { <-queue }()
	} else {
		<-queue // the delays space out these attempts, and other users at the address must not wait for them
		if delay > maxDelay || await.Sleep(ctx, delay) != nil {
			return ErrThrottled
		}
	}
	err := check()
	if err == nil || errors.Is(err, ErrThrottled) {
		l.mu.Lock()
		defer l.mu.Unlock()
		*user, *address = *user-userFailureCost, *address-addressFailureCost
	}
	return err
}

// guessLimiter is a table of leaky buckets (GCRA). Each holds the time since start at which it will be empty.
type guessLimiter struct {
	seed   maphash.Seed
	start  time.Time
	queues [checkQueues]chan struct{} // semaphores

	mu               sync.Mutex
	users, addresses [guessBuckets]time.Duration
}

func newGuessLimiter() *guessLimiter {
	l := &guessLimiter{seed: maphash.MakeSeed(), start: time.Now()}
	for i := range l.queues {
		l.queues[i] = make(chan struct{}, checksPerAddress)
	}
	return l
}

func (l *guessLimiter) bucketsOf(at Attempt) (user, address *time.Duration, queue chan struct{}) {
	at.From = connlimit.Source(at.From)
	from := maphash.Comparable(l.seed, at.From)
	user = &l.users[maphash.Comparable(l.seed, at)%guessBuckets]
	return user, &l.addresses[from%guessBuckets], l.queues[from%checkQueues]
}

// reserve returns how long an attempt must wait. Unless it is too long, the attempt is charged in advance, so that
// concurrent guesses cannot all pass before the first has failed.
func (l *guessLimiter) reserve(user, address *time.Duration) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	delay := max(*user+userFailureCost, *address+addressFailureCost) - time.Since(l.start) - failureAllowance
	if delay <= maxDelay {
		now := time.Since(l.start)
		*user, *address = max(*user, now)+userFailureCost, max(*address, now)+addressFailureCost
	}
	return delay
}
