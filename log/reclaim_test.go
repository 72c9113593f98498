package log

import (
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/vfs/vfstest"
)

// reclaimFixture is a log with four segments past its size limit, on a node that keeps two deleted files open.
type reclaimFixture struct {
	*env
	disk         *vfstest.Fault
	log          *Log
	segmentBytes int64
}

func newReclaimFixture(t *testing.T) *reclaimFixture {
	f := &reclaimFixture{disk: vfstest.NewFault(vfstest.NewMem())}
	f.env = newEnv(t, f.disk, withConfig(func(c *Config) { c.SegmentBytes, c.RetentionBytes = 1000, 1 }),
		withShared(func(s *Shared) {
			s.Reclaimer, s.Files = new(Reclaimer), NewFileCache(2*unlinkedFilesDivisor, nil)
		}))
	f.log = f.open()
	for range 5 {
		mustAppend(t, f.log, batchSpec{size: 600})
	}
	f.log.SetFloor(5)
	f.segmentBytes = f.log.view.Load().segments[0].size.Load()
	return f
}

// deleteUpTo deletes the first n segments.
func (f *reclaimFixture) deleteUpTo(n int) {
	f.t.Helper()
	f.log.RequirePermits()
	f.log.Grant(Permit{Start: f.log.view.Load().segments[n].base})
	if res, err := f.log.EnforceRetention(f.t.Context()); err != nil || res.DeletedSegments != n {
		f.t.Errorf("deleted %d segments, error %v; want %d", res.DeletedSegments, err, n)
	}
}

func (f *reclaimFixture) wantUnfreed(segments int64) {
	f.t.Helper()
	synctest.Wait()
	if got := f.shared.DeletingBytes(); got != segments*f.segmentBytes {
		f.t.Errorf("%d bytes are not free yet, want %d segments of %d", got, segments, f.segmentBytes)
	}
}

func segmentCalls(kind vfstest.OpKind) func(vfstest.Op) bool {
	return func(op vfstest.Op) bool { return op.Kind == kind && strings.HasSuffix(op.Path, segmentSuffix) }
}

func TestRetentionWaitsForFreedBlocksOnlyAtTheDescriptorLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, gate, done := newReclaimFixture(t), make(chan struct{}), make(chan struct{})
		f.disk.Add(vfstest.Rule{Block: gate, Match: segmentCalls(vfstest.OpClose)})
		f.deleteUpTo(2)
		f.wantUnfreed(2)
		if closing := f.disk.Fired(); len(closing) != 2 {
			t.Errorf("closes in progress: %v, want 2", closing)
		}

		var wg sync.WaitGroup
		wg.Go(func() { f.deleteUpTo(2) })
		f.wantUnfreed(3) // the third file is closed by the caller
		wg.Go(func() { f.shared.Reclaimer.Close(); close(done) })
		synctest.Wait()
		select {
		case <-done:
			t.Error("Close returned while files were open")
		default:
		}
		close(gate)
		wg.Wait()
		f.wantUnfreed(0)
	})
}

func TestLastReaderOfADeletedSegmentDoesNotFreeItsBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, gate := newReclaimFixture(t), make(chan struct{})
		s := f.log.view.Load().segments[0]
		file, err := f.log.openFile(s)
		if err != nil {
			t.Fatal(err)
		}
		f.deleteUpTo(1)
		f.wantUnfreed(1)
		if _, err := file.ReadAt(make([]byte, 1), 0); err != nil {
			t.Errorf("read after the unlink: %v", err)
		}
		f.disk.Add(vfstest.Rule{Block: gate, Match: segmentCalls(vfstest.OpClose)})
		f.shared.Files.release(&s.h)
		f.wantUnfreed(1)
		close(gate)
		f.wantUnfreed(0)
	})
}

func TestSegmentThatCannotBeOpenedIsStillDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReclaimFixture(t)
		if err := f.log.Sync(); err != nil {
			t.Fatal(err)
		}
		f.shared.Files.closeIdle(&f.log.view.Load().segments[0].h)
		f.disk.Add(vfstest.Rule{Err: syscall.EMFILE, Match: segmentCalls(vfstest.OpOpen)})
		f.deleteUpTo(1)
		f.wantUnfreed(0)
		if n := f.shared.Files.unlinked.Load(); n != 0 {
			t.Errorf("%d descriptors are still counted", n)
		}
	})
}
