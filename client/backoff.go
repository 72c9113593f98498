package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/felixlog/felix/internal/await"
)

// backoff implements exponential backoff with full jitter.
type backoff struct {
	minDelay, maxDelay time.Duration
	failures           int
	clustered          bool
}

// failoverRetries is the number of attempts, about two seconds' worth by default, for which the delay stays short while
// a cluster elects a new leader.
const failoverRetries = 40

// redirectRetries is the number of redirects whose backoff starts at a millisecond, because a planned move is that
// fast.
const redirectRetries = 6

func (c *Client) newBackoff() backoff {
	return backoff{minDelay: c.cfg.BackoffMin, maxDelay: c.cfg.BackoffMax, clustered: c.clustered.Load()}
}

// next records a failed attempt and returns the delay before the next one. The delay is at least err's RetryAfter.
func (b *backoff) next(err error) time.Duration {
	ceiling, doublings := b.maxDelay, b.failures
	if b.clustered && isFailover(err) {
		doublings = max(doublings-failoverRetries, min(doublings, 1))
	}
	if b.minDelay <= b.maxDelay>>doublings {
		ceiling = b.minDelay << doublings
	}
	rejection, rejected := errors.AsType[*Error](err)
	if rejected && rejection.Code == CodeNotLeader && b.failures < redirectRetries {
		ceiling = min(ceiling, time.Millisecond<<b.failures)
	}
	b.failures++
	wait := time.Duration(rand.Int64N(max(int64(ceiling), 1)))
	if rejected {
		wait = max(wait, rejection.RetryAfter)
	}
	if errors.Is(err, ErrNotFound) {
		wait = min(wait, notFoundGrace/2)
	}
	return wait
}

// wait sleeps until the next attempt is due or ctx is done.
func (b *backoff) wait(ctx context.Context, err error) error {
	return await.Sleep(ctx, b.next(err))
}
