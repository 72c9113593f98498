package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

const (
	lockCache = "cache-lock"
	// A holder gives up a tenth of lockTTL before the expiry. That must cover expirySlack and a late timer.
	lockTTL = 4 * time.Second
)

// lockWorkload runs a contender for the same lock on each node.
type lockWorkload struct {
	lockChecker
	counters
	loops
}

func (w *lockWorkload) start(ctx context.Context, d *deployment) error {
	if err := d.create(ctx, "cache", lockCache, 1, 3, "Quorum"); err != nil {
		return err
	}
	w.add("attempts", 0)
	for i, c := range d.clients {
		random := rand.New(rand.NewPCG(d.o.Seed, uint64(i)))
		w.repeat(ctx, 80*time.Millisecond, func(ctx context.Context) { w.contend(ctx, c.Cache(lockCache), random) })
	}
	return nil
}

func (w *lockWorkload) contend(ctx context.Context, cache *client.Cache, random *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	l, err := cache.TryLock(ctx, "lock", client.LockOptions{TTL: lockTTL})
	if err == nil || errors.Is(err, client.ErrLocked) {
		w.add("attempts", 1) // counting only acquisitions would add the TTL to the cluster's recovery time
	}
	if err != nil {
		return
	}
	w.acquire(l.Token(), l.Context().Err)
	hold := time.Duration(random.IntN(100)) * time.Millisecond
	if random.IntN(50) == 0 {
		hold += lockTTL * 5 / 4 // requires renewals
	}
	_ = harness.Sleep(l.Context(), hold) // ends early if the lock is lost
	_ = l.Unlock(ctx)                    // after an error, the lock expires
}

func (w *lockWorkload) finish(ctx context.Context) (string, error) {
	before := w.acquisitions()
	err := await(ctx, "another holder", func(context.Context) error {
		if w.acquisitions() == before {
			return client.ErrLocked
		}
		return nil
	})
	w.stop()
	return fmt.Sprintf("%d acquisitions", w.acquisitions()), err
}

// lockChecker verifies that a lock's holders do not overlap and that their tokens increase. It is safe for concurrent
// use.
type lockChecker struct {
	campaign.Violations

	mu    sync.Mutex
	count int
	// The latest holder.
	token int64
	ended func() error
}

// acquire records a new holder. ended returns an error once that holder has released or lost the lock.
func (c *lockChecker) acquire(token int64, ended func() error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ended() != nil {
		return // this holder was delayed, so its successor may already be recorded
	}
	if token <= c.token {
		c.Failf("token %d does not exceed the previous token %d", token, c.token)
	}
	if c.ended != nil && c.ended() == nil {
		c.Failf("the holders of tokens %d and %d overlap", c.token, token)
	}
	c.count, c.token, c.ended = c.count+1, token, ended
}

func (c *lockChecker) acquisitions() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.count
}

func (c *lockChecker) check() []string { return c.Failures() }
