package client

import (
	"context"

	"golang.org/x/sync/semaphore"
)

// budget limits the bytes of a publisher's unacknowledged records. Waiters are served in FIFO order, so small
// records cannot starve a large one.
type budget struct {
	limit int
	sem   *semaphore.Weighted
}

func newBudget(limit int) budget {
	return budget{limit: limit, sem: semaphore.NewWeighted(int64(limit))}
}

// cost returns the bytes to acquire for one publish call whose encoded records total size bytes. A call that exceeds
// the limit takes the whole budget.
func (b *budget) cost(size int) int { return min(size+callOverhead, b.limit) }

// acquire reserves bytes, waiting until ctx or publisherCtx is done. If try is set, it returns ErrBufferFull instead
// of waiting.
func (b *budget) acquire(ctx, publisherCtx context.Context, bytes int, try bool) error {
	if b.sem.TryAcquire(int64(bytes)) {
		return nil
	}
	if try {
		return ErrBufferFull
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(publisherCtx, func() { cancel(ErrClosed) })()
	if b.sem.Acquire(ctx, int64(bytes)) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// release frees bytes. Writers call it before running callbacks, so that a callback can reuse the space.
func (b *budget) release(bytes int) { b.sem.Release(int64(bytes)) }

// waitEmpty blocks until all current holders and waiters have released their bytes, or ctx is done.
func (b *budget) waitEmpty(ctx context.Context) error {
	err := b.acquire(ctx, context.Background(), b.limit, false)
	if err == nil {
		b.release(b.limit)
	}
	return err
}
