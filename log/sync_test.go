package log

import (
	"errors"
	"math/rand/v2"
	"path"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func isSync(op vfstest.Op) bool { return op.Kind == vfstest.OpDatasync || op.Kind == vfstest.OpSync }

// isSegmentSync reports whether op syncs a segment file.
func isSegmentSync(op vfstest.Op) bool { return isSync(op) && path.Ext(op.Path) == segmentSuffix }

func TestSyncAdvancesDurableEnd(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	mustAppend(t, l, batchSpec{records: 3})
	if b := l.Bounds(); b.DurableEnd != 0 {
		t.Errorf("durable before a sync: %+v", b)
	}
	if end, err := l.SyncNow(); err != nil || end != 3 {
		t.Errorf("SyncNow = %d, %v", end, err)
	}
	if b := l.Bounds(); b.DurableEnd != 3 {
		t.Errorf("%+v", b)
	}
	if len(e.durable) != 1 || e.durable[0] != (durableReport{3, nil}) {
		t.Errorf("reported %v", e.durable)
	}
	if got := e.journal.Get(testShard); got.Mark != 3 || got.MarkSegment != 0 || got.MarkBytes != l.Bounds().SizeBytes {
		t.Errorf("mark %+v", got)
	}
	if _, err := l.SyncNow(); err != nil || len(e.durable) != 1 {
		t.Errorf("sync of a clean log: %v, reported %v", err, e.durable)
	}
}

// After a failed sync, all changes are rejected, reads still work, and previously synced records survive a crash.
func TestFailedSyncStopsTheLog(t *testing.T) {
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk)
	l := e.open()
	first := batchSpec{}.input(t)
	if _, err := l.Append(first); err != nil {
		t.Fatal(err)
	}
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, l, batchSpec{})
	disk.Add(vfstest.Rule{Match: isSegmentSync, Nth: 1, Err: syscall.EIO})
	if _, err := l.SyncNow(); errcode.Of(err) != errcode.StorageFailed || !errors.Is(err, ErrFailed) ||
		!errors.Is(err, syscall.EIO) {
		t.Fatalf("the failing sync: %v", err)
	}
	last := e.durable[len(e.durable)-1]
	if last.end != 1 || errcode.Of(last.err) != errcode.StorageFailed {
		t.Errorf("reported %+v", last)
	}
	// The log stays failed even though the disk works again.
	if _, err := l.SyncNow(); !errors.Is(err, ErrFailed) {
		t.Errorf("a later sync: %v", err)
	}
	if _, err := l.Append(batchSpec{}.input(t)); !errors.Is(err, ErrFailed) || errcode.Of(err) != errcode.StorageFailed {
		t.Errorf("a later append: %v", err)
	}
	if err := l.AdvanceStart(2); !errors.Is(err, ErrFailed) {
		t.Errorf("AdvanceStart after the failure: %v", err)
	}
	if _, err := l.Maintain(t.Context()); !errors.Is(err, ErrFailed) {
		t.Errorf("Maintain after the failure: %v", err)
	}
	if err := l.TruncateTo(0); !errors.Is(err, ErrFailed) {
		t.Errorf("a later truncation: %v", err)
	}
	if b := l.Bounds(); b.DurableEnd != 1 || b.End != 2 {
		t.Errorf("%+v", b)
	}
	if got := mustReadAll(t, l, 0); len(got) != 2 {
		t.Errorf("%d batches can be read", len(got))
	}
	if err := l.Close(true); !errors.Is(err, ErrFailed) {
		t.Errorf("a clean close: %v", err)
	}
	l = newEnv(t, mem.CrashImage(rand.New(rand.NewPCG(1, 1)))).open()
	got := mustReadAll(t, l, 0)
	if len(got) == 0 {
		t.Fatal("a synced batch is lost")
	}
	wantBatches(t, got[:1], [][]byte{first.Batch})
}

// TestGroupCommit checks that appends made during a sync share the next sync.
func TestGroupCommit(t *testing.T) {
	const producers = 16
	mem := vfstest.NewMem()
	var syncs atomic.Int64
	gate := make(chan struct{})
	mem.SetHook(func(op vfstest.Op) {
		if isSegmentSync(op) && syncs.Add(1) == 1 {
			<-gate // block the first sync until all producers have appended
		}
	})
	e := newEnv(t, mem, withMode(SyncOnCommit))
	l := e.open()
	var replica sync.Mutex // serializes appends, like the lock of a replica
	var appended atomic.Int64
	var wg sync.WaitGroup
	for range producers {
		in := batchSpec{}.input(t)
		wg.Go(func() {
			replica.Lock()
			r, err := l.Append(in)
			replica.Unlock()
			if err != nil {
				t.Error(err)
			}
			if appended.Add(1) == producers {
				close(gate)
			}
			if end, err := l.SyncNow(); err != nil || end < r.Next {
				t.Errorf("synced to %d of %d: %v", end, r.Next, err)
			}
		})
	}
	wg.Wait()
	if n := syncs.Load(); n > 2 {
		t.Errorf("%d syncs for %d appends", n, producers)
	}
	if b := l.Bounds(); b.DurableEnd != producers {
		t.Errorf("%+v", b)
	}
	if len(l.sync.waiting) != 0 || l.sync.running {
		t.Errorf("%d wait, running %v", len(l.sync.waiting), l.sync.running)
	}
	if err := l.Close(true); err != nil {
		t.Fatal(err)
	}
}
