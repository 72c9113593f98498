package projection_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/replica/projection"
)

// sweep increments the counters 0 to n-1, each in a record of about keyBytes.
func (f *hostFixture) sweep(ctx context.Context, n, keyBytes int) <-chan error {
	list := func(*resumable) (keys []string) {
		for i := range n {
			keys = append(keys, fmt.Sprintf("%0*d", keyBytes, i))
		}
		return keys
	}
	done := make(chan error, 1)
	go func() {
		done <- projection.Sweep(ctx, f.shards, stateLog, list, func(m *resumable, tx *projection.Tx, key string) {
			m.increment(tx, key)
		})
	}()
	synctest.Wait()
	return done
}

func TestSweepVisitsEveryKeyOnce(t *testing.T) {
	for _, n := range []int{0, 1, 2500} {
		runHost(t, options{}, func(f *hostFixture) {
			f.want(errcode.OK, f.sweep(f.t.Context(), n, 1))
			values := f.values()
			if len(values) != n || int(f.applied.Load()) != n {
				f.t.Errorf("the sweep succeeded after %d writes to %d of %d keys", f.applied.Load(), len(values), n)
			}
			if batches := f.log.Batches(); batches > 10 {
				f.t.Errorf("the sweep waited for %d commits instead of writing many keys in each", batches)
			}
		})
	}
}

func TestSweepStaysWithinTheLimitsOfTheWriteQueue(t *testing.T) {
	const keys, keyBytes, batchBytes, pendingBytes = 100, 1 << 10, 4 << 10, 16 << 10
	runHost(t, options{BatchBytes: batchBytes, MaxPendingBytes: pendingBytes}, func(f *hostFixture) {
		f.log.Pause()
		done := f.sweep(f.t.Context(), keys, keyBytes)
		if used := f.memory.Used(); used > pendingBytes+2*keyBytes {
			f.t.Errorf("%d bytes are pending, and the limit is %d", used, pendingBytes)
		}
		f.wantPending(done)
		f.log.Resume()
		f.want(errcode.OK, done)
		f.wantBatchesBelow(batchBytes + 2*keyBytes)
		if n := len(f.values()); n != keys {
			f.t.Errorf("the sweep succeeded after %d of %d keys", n, keys)
		}
	})
}

func TestSweepMakesProgressWhileClientsKeepTheQueueFull(t *testing.T) {
	runHost(t, options{MaxPendingBytes: 1}, func(f *hostFixture) {
		f.notify()
		f.log.Pause()
		f.add(1)
		done := f.sweep(f.t.Context(), 1, 1)
		if f.log.Batches() != 2 {
			f.t.Error("the sweep yields to the clients, who could starve it")
		}
		f.log.Resume()
		f.want(errcode.OK, done)
	})
}

func TestSweepFailsUnlessItsWritesAreCommitted(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		f.log.FailAppends(errDiskFull)
		f.wantErr(<-f.sweep(f.t.Context(), 1, 1), errDiskFull)
		f.log.FailAppends(nil)
		f.log.Pause()
		f.wantErr(<-f.sweep(f.t.Context(), 1, 1), projection.ErrTimeout)
		f.wantErr(<-f.sweep(f.t.Context(), 0, 1), projection.ErrTimeout) // the list may depend on the pending write

		ctx, cancel := context.WithCancel(f.t.Context())
		done := f.sweep(ctx, 1, 1)
		cancel()
		f.wantErr(<-done, context.Canceled)
		f.log.Resign()
		synctest.Wait()
		f.want(errcode.NotLeader, f.sweep(f.t.Context(), 1, 1))
		f.shards.Close(f.t.Context())
		f.wantErr(<-f.sweep(f.t.Context(), 1, 1), projection.ErrClosed)
	})
}
