package replica

import (
	"cmp"
	"context"
	"math/rand/v2"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

// Barrier waits until the high watermark covers every record that any leader acknowledged before the call, including
// those that were acknowledged at level Local.
func (t *Term) Barrier(ctx context.Context) error {
	for _, register := range []func(*Waiter) (bool, error){t.Await, t.Confirm} {
		done := make(chan error, 1)
		w := &Waiter{Until: t.Bounds().End, Notify: func(err error) { done <- err }}
		waiting, err := register(w)
		if waiting {
			select {
			case err = <-done:
			case <-ctx.Done():
				t.CancelWait(w)
				err = ctx.Err()
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ID returns a random number, not 0, that identifies the term. Unlike a leader epoch, it does not repeat after a node
// is rolled back.
func (t *Term) ID() uint64 {
	t.id.CompareAndSwap(0, rand.Uint64()|1)
	return t.id.Load()
}

// ReadLog passes a durable shard's log to read, which must not modify it. AdvanceStart waits meanwhile. committed
// returns the current high watermark. The caller must discard what it has read if ReadLog returns an error.
func (t *Term) ReadLog(read func(l *log.Log, committed func() ids.Offset) error) error {
	l, durable := t.r.store.(*log.Log)
	if !durable {
		return errcode.Newf(errcode.InvalidRequest, "the shard is not durable")
	}
	t.r.startMu.Lock()
	defer t.r.startMu.Unlock()
	err := read(l, func() ids.Offset {
		t.r.shard.mu.Lock() // compaction must not see a new high watermark before the reader does
		defer t.r.shard.mu.Unlock()
		return t.Bounds().HighWatermark
	})
	return cmp.Or(t.Ended(), err)
}
