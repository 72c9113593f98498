package log

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"path"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestAppendSetsOnlyOffsetAndEpoch(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	mustAppend(t, l, batchSpec{records: 3, epoch: 2})
	in := batchSpec{records: 2, epoch: 4, codec: recordbatch.CodecZstd}.input(t)
	sent := bytes.Clone(in.Batch)
	res, err := l.Append(in)
	if err != nil {
		t.Fatal(err)
	}
	if want := (AppendResult{Base: 3, Next: 5, MaxTimestamp: 1001}); res != want {
		t.Errorf("%+v, want %+v", res, want)
	}
	recordbatch.SetBaseOffset(sent, 3)
	recordbatch.SetLeaderEpoch(sent, 4)
	if !bytes.Equal(in.Batch, sent) {
		t.Error("other bytes were changed")
	}
	wantBatches(t, mustReadAll(t, l, 3), [][]byte{sent})
	if b := l.Bounds(); b.Epoch != 4 || b.NeverWritten || b.End != 5 {
		t.Errorf("%+v", b)
	}
}

// A replicated batch is stored unchanged, must start at the log end offset, and skips sequence validation.
func TestAppendFromReplica(t *testing.T) {
	leader, follower := newEnv(t, vfstest.NewMem()).open(), newEnv(t, vfstest.NewMem()).open()
	for i, seq := range []int32{0, 1, 2} {
		mustAppend(t, leader, batchSpec{
			epoch: ids.LeaderEpoch(i), producer: &recordbatch.Producer{ID: 5, BaseSequence: seq},
		})
	}
	batches := mustReadAll(t, leader, 0)
	replicate := func(b []byte) error {
		h, err := recordbatch.ParseHeader(b)
		if err != nil {
			t.Fatal(err)
		}
		_, err = follower.Append(AppendInput{
			Batch: bytes.Clone(b), Header: h, Epoch: ids.LeaderEpoch(h.LeaderEpoch), Origin: OriginReplica,
		})
		return err
	}
	if err := replicate(batches[1]); !errors.Is(err, ErrNonContiguous) {
		t.Errorf("append after a gap: got %v, want ErrNonContiguous", err)
	}
	for _, b := range batches {
		if err := replicate(b); err != nil {
			t.Fatal(err)
		}
	}
	if err := replicate(batches[2]); !errors.Is(err, ErrNonContiguous) {
		t.Errorf("repeated append: got %v, want ErrNonContiguous", err)
	}
	wantBatches(t, mustReadAll(t, follower, 0), batches)
	for e := range ids.LeaderEpoch(4) {
		a, off := leader.EndOfEpoch(e)
		b, off2 := follower.EndOfEpoch(e)
		if a != b || off != off2 {
			t.Errorf("epoch %d: %d, %d and %d, %d", e, a, off, b, off2)
		}
	}
	var p []ProducerState
	follower.Producers(func(s ProducerState) bool { p = append(p, s); return false })
	if len(p) != 1 || p[0].LastSequence != 2 {
		t.Errorf("%+v", p)
	}
}

// The tail cache retains a large batch's buffer and copies a small batch.
func TestAppendOwnership(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Tail = NewTailCache(nil, 1<<20, s.Pool, nil) }))
	l := e.open()
	for _, size := range []int{100, 30_000} {
		for _, owned := range []bool{true, false} {
			in := batchSpec{size: size}.input(t)
			want := bytes.Clone(in.Batch)
			request := e.shared.Pool.Get(len(in.Batch) + 40_000*(30_000-size)/30_000) // put the small batch in a large buffer
			copy(request.Bytes(), in.Batch)
			in.Batch = request.Bytes()[:len(in.Batch)]
			if owned {
				in.Owner = request
			}
			res, err := l.Append(in)
			if err != nil {
				t.Fatal(err)
			}
			if !owned || size == 100 {
				clear(in.Batch) // the log must have made a copy
			} else {
				request.Release()
			}
			got := mustReadAll(t, l, res.Base)
			recordbatch.SetBaseOffset(want, int64(res.Base))
			recordbatch.SetLeaderEpoch(want, 0)
			wantBatches(t, got, [][]byte{want})
		}
	}
}

// Preallocation skips small logs, and then grows in limited steps up to the segment size.
func TestPreallocation(t *testing.T) {
	type reserve struct{ off, n int64 }
	var got []reserve
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem, vfstest.Rule{Match: func(op vfstest.Op) bool {
		if op.Kind == vfstest.OpPreallocate {
			got = append(got, reserve{op.Off, op.Len})
		}
		return false
	}})
	e := newEnv(t, disk, withMode(SyncNone), withConfig(func(c *Config) { c.SegmentBytes = 5 << 20 }),
		withConfig(func(c *Config) { c.Preallocate = true }))
	l := e.open()
	for range 9 {
		mustAppend(t, l, batchSpec{size: 100 << 10})
	}
	if len(got) != 0 {
		t.Fatalf("a log of 900 KiB reserves %v", got)
	}
	for range 40 {
		mustAppend(t, l, batchSpec{size: 100 << 10})
	}
	if len(got) < 2 || len(got) > 25 {
		t.Fatalf("%d reservations: %v", len(got), got)
	}
	for i, r := range got {
		if r.n <= 0 || r.n > r.off/16 || r.off+r.n > 5<<20 {
			t.Errorf("reservation %d: %+v", i, r)
		}
	}
	// A preallocation error does not fail the append.
	disk.Add(vfstest.Rule{
		Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpPreallocate }, Err: errors.New("no fallocate here"),
	})
	l.active.preallocated = 0
	mustAppend(t, l, batchSpec{size: 100 << 10})
	if n := len(mustReadAll(t, l, 0)); n != 50 {
		t.Errorf("%d batches", n)
	}
}

func TestFailedWriteIsRolledBack(t *testing.T) {
	for _, cause := range []error{syscall.ENOSPC, syscall.EIO, syscall.EDQUOT} {
		mem := vfstest.NewMem()
		disk := vfstest.NewFault(mem)
		e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 700 }))
		l := e.open()
		want := appendMany(t, l, 2)
		for _, kind := range []vfstest.OpKind{vfstest.OpWrite, vfstest.OpOpen} {
			disk.Add(vfstest.Rule{
				Match: func(op vfstest.Op) bool { return op.Kind == kind && path.Ext(op.Path) == segmentSuffix },
				Err:   cause, ShortWrite: true,
			})
			for range 3 { // the second append rolls, so segment creation fails too
				_, err := l.Append(batchSpec{records: 2, size: 200}.input(t))
				if kind == vfstest.OpOpen && err == nil {
					want = mustReadAll(t, l, 0)
					continue
				}
				if errcode.Of(err) != errcode.Overloaded || !errors.Is(err, ErrNothingWritten) || !errors.Is(err, cause) {
					t.Fatalf("%v of %v: %v", kind, cause, err)
				}
			}
			disk.Clear()
			wantBatches(t, mustReadAll(t, l, 0), want)
		}
		mustAppend(t, l, batchSpec{records: 2, size: 200})
		want = mustReadAll(t, l, 0)
		if err := errors.Join(l.Close(true), e.journal.Close()); err != nil {
			t.Fatal(err)
		}
		wantBatches(t, mustReadAll(t, newEnv(t, mem.ProcessKillImage()).open(), 0), want)
	}
}

func TestFailedRollbackFailsLog(t *testing.T) {
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem)
	l := newEnv(t, disk).open()
	want := appendMany(t, l, 2)
	disk.Add(vfstest.Rule{
		Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite || op.Kind == vfstest.OpTruncate }, Err: syscall.EIO,
		ShortWrite: true,
	})
	if _, err := l.Append(batchSpec{size: 200}.input(t)); errcode.Of(err) != errcode.StorageFailed {
		t.Fatalf("%v", err)
	}
	disk.Clear()
	if _, err := l.Append(batchSpec{}.input(t)); !errors.Is(err, ErrFailed) {
		t.Errorf("a later append: %v", err)
	}
	wantBatches(t, mustReadAll(t, newEnv(t, mem.ProcessKillImage()).open(), 0), want)
}

// A crash must not restore a rolled-back partial batch, which after a roll would corrupt the middle of the log.
func TestWriteRollbackIsSynced(t *testing.T) {
	for seed := range uint64(40) {
		mem := vfstest.NewMem()
		disk := vfstest.NewFault(mem)
		e := newEnv(t, disk)
		l := e.open()
		want := appendMany(t, l, 2)
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		disk.Add(vfstest.Rule{
			Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Nth: 1, Err: syscall.ENOSPC, ShortWrite: true,
		})
		if _, err := l.Append(batchSpec{size: 4000}.input(t)); errcode.Of(err) != errcode.Overloaded {
			t.Fatal(err)
		}
		rollAndSeal(t, l)
		want = append(want, appendMany(t, l, 2)...)
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		after := newEnv(t, mem.CrashImage(rand.New(rand.NewPCG(9, seed)))).open()
		wantBatches(t, mustReadAll(t, after, 0), want)
	}
}

// The rolled segment has no unsynced records, so only its pending truncation can get it scanned or synced.
func TestLogOpensAfterAFailedWriteAtTheDurableMarkAndARoll(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	roll := func(l *Log) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.rollLocked()
	}
	// Each case rolls the log, and returns the disk as it is before the power loss.
	for name, proceed := range map[string]func(*env, *Log, *vfstest.Mem) *vfstest.Mem{
		"no sync": func(_ *env, l *Log, mem *vfstest.Mem) *vfstest.Mem {
			must(roll(l))
			return mem
		},
		"sync after a restart": func(_ *env, l *Log, mem *vfstest.Mem) *vfstest.Mem {
			must(roll(l))
			mem = mem.ProcessKillImage()
			e := newEnv(t, mem)
			must(e.open().forceSync(), e.journal.Close())
			return mem
		},
		"roll during a sync that cannot open the file": func(e *env, l *Log, mem *vfstest.Mem) *vfstest.Mem {
			var job syncJob
			must(l.planSync(&job), roll(l))
			_ = l.finishSync(&job, false, syscall.EMFILE)
			must(l.forceSync(), e.journal.Close())
			return mem
		},
	} {
		mem := vfstest.NewMem()
		disk := vfstest.NewFault(mem)
		e := newEnv(t, disk)
		l := e.open()
		want := appendMany(t, l, 2)
		must(l.Sync(), e.journal.WriteMarks())
		disk.Add(vfstest.Rule{Match: opIn(vfstest.OpWrite), Nth: 1, Err: syscall.ENOSPC, ShortWrite: true})
		if _, err := l.Append(batchSpec{size: 4000}.input(t)); errcode.Of(err) != errcode.Overloaded {
			t.Fatal(err)
		}
		mem = proceed(e, l, mem)
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(200) {
				after := newEnv(t, mem.CrashImage(rand.New(rand.NewPCG(9, seed)))).open()
				wantBatches(t, mustReadAll(t, after, 0), want)
			}
		})
	}
}

func TestSegmentRollsOnSizeAndAge(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes, c.SegmentAge = 1000, time.Minute }))
	l := e.open()
	segments := func() int { return len(l.view.Load().segments) }
	mustAppend(t, l, batchSpec{timestamp: 1000})
	mustAppend(t, l, batchSpec{timestamp: 61_000})
	if segments() != 1 {
		t.Fatal("rolled too early")
	}
	mustAppend(t, l, batchSpec{timestamp: 61_001})
	if segments() != 2 {
		t.Error("segment did not roll on timestamp range")
	}
	mustAppend(t, l, batchSpec{size: 700, timestamp: 61_001})
	mustAppend(t, l, batchSpec{size: 700, timestamp: 61_001})
	if segments() != 3 {
		t.Errorf("segment did not roll on size: %d segments", segments())
	}
	if _, err := l.Append(batchSpec{size: 1000}.input(t)); !errors.Is(err, ErrRecordListTooLarge) {
		t.Errorf("a batch larger than a segment: %v", err)
	}
	if n := len(mustReadAll(t, l, 0)); n != 5 {
		t.Errorf("%d batches", n)
	}
}

// A conditional append succeeds only at the expected offset, and a rejected one consumes no offsets.
func TestConditionalAppend(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	for _, c := range []struct{ expected, tail ids.Offset }{{0, 2}, {0, 2}, {1, 2}, {2, 4}, {5, 4}, {4, 6}} {
		in := batchSpec{records: 2}.input(t)
		in.Conditional, in.Expected = true, c.expected
		before := l.Bounds().End
		r, err := l.Append(in)
		var mismatch *errcode.OffsetMismatchError
		switch {
		case before == c.expected:
			if err != nil || r.Base != c.expected || r.Next != c.tail {
				t.Errorf("at %d: %+v, %v", c.expected, r, err)
			}
		case !errors.As(err, &mismatch) || mismatch.Tail != int64(c.tail):
			t.Errorf("at %d of %d: %+v, %v", c.expected, before, r, err)
		}
		if end := l.Bounds().End; end != c.tail {
			t.Errorf("the log ends at %d, want %d", end, c.tail)
		}
	}
}

// The index stores relative offsets in 32 bits.
func TestSegmentRollsBeforeOffsetOverflow(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	wide := func(span int32) AppendInput { // a compacted batch that spans many offsets
		in := batchSpec{}.input(t)
		h := in.Header
		h.LastOffsetDelta, h.BaseOffset = span-1, int64(l.Bounds().End)
		b := recordbatch.AppendHeader(nil, h)
		b = append(b, in.Batch[recordbatch.HeaderSize:]...)
		recordbatch.UpdateCRC(b)
		return AppendInput{Batch: b, Header: h, Origin: OriginReplica}
	}
	for range 3 {
		if _, err := l.Append(wide(1 << 30)); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(l.view.Load().segments); n != 2 {
		t.Errorf("%d segments", n)
	}
	_, l = e.restart(l, true)
	for _, at := range []ids.Offset{0, 1 << 30, 2 << 30, 3<<30 - 1} {
		got := mustReadAll(t, l, at)
		h, err := recordbatch.ParseHeader(got[0])
		if err != nil || ids.Offset(h.BaseOffset) != at&^(1<<30-1) {
			t.Errorf("at %d: batch at %d, %v", at, h.BaseOffset, err)
		}
	}
}
