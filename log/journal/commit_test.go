package journal

import (
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func TestRewriteResumesAfterDescriptorsReturn(t *testing.T) {
	disk := vfstest.NewFault(newDisk(t))
	j := open(t, disk, Options{RewriteBytes: 1})
	disk.Add(vfstest.Rule{Err: syscall.EMFILE, Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpSyncDir }})
	if err := j.SetStart(shard(1), 1); err != nil { // durable before the rewrite starts
		t.Fatal(err)
	}
	if err := j.SetStart(shard(1), 2); errcode.Of(err) != errcode.Overloaded {
		t.Fatalf("update before the rewrite is durable: %v, want Overloaded", err)
	}
	disk.Clear()
	if err := j.SetStart(shard(1), 3); err != nil {
		t.Fatal(err)
	}
	if files, err := disk.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("journal files: %v, %v; want one", files, err)
	}
	if got := open(t, disk, Options{}).Get(shard(1)).Start; got != 3 {
		t.Errorf("start offset after reopening is %d, want 3", got)
	}
}

func TestBatchWritesMarksAndSyncsIfAnyCallerAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newDisk(t)
		faulty := vfstest.NewFault(disk)
		j := open(t, faulty, Options{})
		release := blockWriter(t, j, faulty)
		j.SetMark(shard(1), Mark{End: 9})
		inBackground(t, j.SyncMarks)
		inBackground(t, func() error { return j.SetMarker(shard(2), Marker{End: 1}, false) })
		release()
		expectDurable(t, disk, Entry{MarkKnown: true, Mark: 9, StartEpoch: -1})
	})
}

func TestBufferedUpdatesAreRetriedAfterAFailedWrite(t *testing.T) {
	disk := newDisk(t)
	faulty := vfstest.NewFault(disk)
	j := open(t, faulty, Options{})
	j.SetMark(shard(1), Mark{End: 9})
	j.RaiseStart(shard(1), 3, 1)
	j.RaiseCommit(shard(1), 8)
	faulty.Add(failFirst(vfstest.OpWrite, syscall.ENOSPC))
	if err := j.WriteMarks(); errcode.Of(err) != errcode.Overloaded {
		t.Fatalf("got %v, want Overloaded", err)
	}
	testutil.Must(t, j.SyncMarks())
	expectDurable(t, disk, Entry{MarkKnown: true, Mark: 9, Start: 3, StartEpoch: 1, Commit: 8})
}

func TestFailedWritesDoNotAccumulateMarks(t *testing.T) {
	disk := newDisk(t)
	faulty := vfstest.NewFault(disk)
	j := open(t, faulty, Options{})
	j.SetMark(shard(1), Mark{End: 5})
	faulty.Add(vfstest.Rule{Err: syscall.ENOSPC, Match: func(op vfstest.Op) bool {
		j.SetMark(shard(1), Mark{End: 9}) // the log is synced again during each attempt
		return op.Kind == vfstest.OpWrite
	}})
	for range 3 {
		if err := j.WriteMarks(); errcode.Of(err) != errcode.Overloaded {
			t.Fatalf("got %v, want Overloaded", err)
		}
	}
	faulty.Clear()
	testutil.Must(t, j.WriteMarks())
	want := int64(headerBytes + recordHeaderBytes + payloadBytes[kindMark])
	if view, err := Load(disk, dir); err != nil || view.End.Bytes != want {
		t.Errorf("got %+v, %v; want one mark in %d bytes", view, err, want)
	}
}

func TestMarkThatIsSetDuringAWriteIsWrittenNext(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	j.SetMark(shard(1), Mark{End: 5})
	disk.SetHook(func(vfstest.Op) { j.SetMark(shard(1), Mark{End: 9}) })
	testutil.Must(t, j.WriteMarks())
	disk.SetHook(nil)
	testutil.Must(t, j.SyncMarks())
	expectDurable(t, disk, Entry{MarkKnown: true, Mark: 9, StartEpoch: -1})
}

func TestBufferedMarkDoesNotBringBackADeletedTopic(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	j.SetMark(shard(1), Mark{End: 9})
	testutil.Must(t, errors.Join(j.DeleteTopic(shard(1).Topic), j.SyncMarks()))
	expectDurable(t, disk, Entry{MarkKnown: true, StartEpoch: -1})
}

func TestUnchangedMarkClearsASyncFailure(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	j.SetMark(shard(1), Mark{End: 9})
	testutil.Must(t, errors.Join(j.RecordSyncFailure(shard(1)), j.Close()))
	j = open(t, disk, Options{})
	expectEntry(t, j.Get(shard(1)), Entry{MarkKnown: true, Mark: 9, StartEpoch: -1, SyncFailed: true})
	j.SetMark(shard(1), Mark{End: 9})
	testutil.Must(t, j.SyncMarks())
	expectDurable(t, disk, Entry{MarkKnown: true, Mark: 9, StartEpoch: -1})
}

func TestFailedRollbackIsPermanent(t *testing.T) {
	disk := vfstest.NewFault(newDisk(t))
	j := open(t, disk, Options{})
	disk.Add(failFirst(vfstest.OpWrite, syscall.ENOSPC))
	disk.Add(failFirst(vfstest.OpTruncate, syscall.EIO))
	for range 2 {
		if err := j.SetCommit(shard(1), 5); !errors.Is(err, ErrFailed) {
			t.Errorf("got %v, want ErrFailed", err)
		}
	}
}

func TestFailedJournalIsNotRewritten(t *testing.T) {
	disk := vfstest.NewFault(newDisk(t), failFirst(vfstest.OpDatasync, syscall.EIO))
	j := open(t, disk, Options{RewriteBytes: 1})
	before := listFiles(t, disk)
	if err := j.SetCommit(shard(1), 5); !errors.Is(err, ErrFailed) {
		t.Fatalf("got %v, want ErrFailed", err)
	}
	if got := listFiles(t, disk); !slices.Equal(got, before) {
		t.Errorf("got files %v, want %v", got, before)
	}
}

func TestFailedRewriteStopsTheJournalOnlyAfterTheRename(t *testing.T) {
	for op, want := range map[vfstest.OpKind]error{vfstest.OpSync: nil, vfstest.OpRename: nil, vfstest.OpSyncDir: ErrFailed} {
		disk := vfstest.NewFault(newDisk(t))
		j := open(t, disk, Options{RewriteBytes: 1})
		disk.Add(failFirst(op, syscall.EIO))
		testutil.Must(t, j.SetStart(shard(1), 1)) // durable before the rewrite starts
		if err := j.SetStart(shard(1), 2); !errors.Is(err, want) || len(disk.Fired()) != 1 {
			t.Errorf("after the failure of %v: got %v, want %v", disk.Fired(), err, want)
		}
	}
}

func TestCloseWaitsForAFailedRewrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, gate := vfstest.NewFault(newDisk(t)), make(chan struct{})
		blockWarning := zap.Hooks(func(zapcore.Entry) error { <-gate; return nil })
		j := open(t, disk, Options{RewriteBytes: 1, Logger: zaptest.NewLogger(t).WithOptions(blockWarning)})
		disk.Add(failFirst(vfstest.OpSyncDir, syscall.EIO))
		inBackground(t, func() error { return j.SetStart(shard(1), 1) })
		closed := make(chan error, 1)
		go func() { closed <- j.Close() }()
		if synctest.Wait(); len(closed) > 0 {
			t.Error("Close returned while an update was in progress")
		}
		close(gate)
		testutil.Must(t, <-closed)
	})
}

func TestRewriteClosesTheOldFile(t *testing.T) {
	files := &openFiles{}
	j := open(t, vfstest.NewFault(newDisk(t), files.rule()), Options{RewriteBytes: 1})
	testutil.Must(t, errors.Join(j.SetStart(shard(1), 1), j.Close()))
	if *files != (openFiles{opened: 2, closed: 2}) {
		t.Errorf("got %+v, want two files, both closed", *files)
	}
}

func TestRewriteOmitsEmptyEntries(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	testutil.Must(t, errors.Join(j.RewindMark(shard(1), Mark{End: 5}), j.RewindMark(shard(2), Mark{})))
	open(t, disk, Options{}) // rewrites, because there was no clean shutdown
	view, err := Load(disk, dir)
	testutil.Must(t, err)
	if got := view.Shards(); !slices.Equal(got, []ids.ShardID{shard(1)}) {
		t.Errorf("got entries for %v, want only %v", got, shard(1))
	}
}
