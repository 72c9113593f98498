package log

import (
	"bytes"
	"errors"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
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

func wantSegments(t *testing.T, l *Log, bases ...ids.Offset) {
	t.Helper()
	var got []ids.Offset
	for _, s := range l.view.Load().segments {
		got = append(got, s.base)
	}
	if !slices.Equal(got, bases) {
		t.Errorf("the segments start at %v, want %v", got, bases)
	}
}

// rollWithoutSync rolls the active segment, and leaves it to be synced and sealed.
func rollWithoutSync(t testing.TB, l *Log) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.rollLocked(); err != nil {
		t.Fatal(err)
	}
}

func TestOnlyAClientsBatchMustFitInASegment(t *testing.T) {
	size := int64(len(batchSpec{}.input(t).Batch))
	for _, tc := range []struct {
		origin       Origin
		segmentBytes int64
		want         error
	}{
		{OriginClient, size, nil},
		{OriginClient, size - 1, ErrRecordListTooLarge},
		{OriginReplica, size - 1, nil},
		{OriginCoordinator, size - 1, nil},
		{OriginMirror, size - 1, nil},
	} {
		l := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = tc.segmentBytes })).open()
		in := batchSpec{}.input(t)
		in.Origin = tc.origin
		wantAppendError(t, l, in, tc.want)
	}
}

func TestOversizedBatchGetsItsOwnSegment(t *testing.T) {
	l := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = 500 })).open()
	mustAppend(t, l, batchSpec{})
	rollAndSeal(t, l)
	in := batchSpec{size: 1000}.input(t)
	in.Origin = OriginCoordinator
	wantAppendError(t, l, in, nil)
	mustAppend(t, l, batchSpec{})
	wantSegments(t, l, 0, 1, 2)
}

func TestSegmentIsFilledToItsExactSize(t *testing.T) {
	size := int64(len(batchSpec{}.input(t).Batch))
	l := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = segmentHeaderBytes + 2*size })).open()
	for range 3 {
		mustAppend(t, l, batchSpec{})
	}
	wantSegments(t, l, 0, 2)
}

func TestSegmentAgeCountsFromTheFirstTimestamp(t *testing.T) {
	for _, tc := range []struct {
		name       string
		timestamps []int64
		want       []ids.Offset
	}{
		{"0 is a timestamp", []int64{0, 60_000, 60_001}, []ids.Offset{0, 2}},
		{"first batch has none", []int64{-1, 90_000, 150_000, 150_001}, []ids.Offset{0, 3}},
		{"later batches have none", []int64{1000, -1, math.MinInt64}, []ids.Offset{0}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentAge = time.Minute })).open()
			for _, ts := range tc.timestamps {
				in := batchSpec{}.input(t)
				in.Header.BaseTimestamp, in.Header.MaxTimestamp = ts, ts
				recordbatch.AppendHeader(in.Batch[:0], in.Header)
				recordbatch.UpdateCRC(in.Batch)
				wantAppendError(t, l, in, nil)
			}
			wantSegments(t, l, tc.want...)
		})
	}
}

func TestCompactedSegmentIsNotAppendedToAfterACrashLostItsSuccessor(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk, withConfig(enableCompaction))
	l := e.open()
	mustAppend(t, l, batchSpec{key: "k", value: "old"})
	mustAppend(t, l, batchSpec{key: "k", value: "new"})
	e.syncAndMaintain(l)
	rollWithoutSync(t, l)
	e.syncAndMaintain(l)
	disk = disk.ProcessKillImage()
	overwriteFile(t, disk, offsetName(testDir, 2, segmentSuffix), nil) // its header was never synced

	e = newEnv(t, disk)
	l = e.open()
	wantSegments(t, l, 0)
	mustAppend(t, l, batchSpec{key: "k", value: "later"})
	wantSegments(t, l, 0, 2)
	_, l = e.restart(l, false)
	want := []testRecord{{1, 1000, "k", "new", false}, {2, 1000, "k", "later", false}}
	if got := mustReadRecords(t, l, 0); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRejectNewAllowsOnlyDuplicates(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	stored := batchSpec{producer: &recordbatch.Producer{ID: 1}}
	mustAppend(t, l, stored)
	retry, next := stored.input(t), batchSpec{producer: &recordbatch.Producer{ID: 1, BaseSequence: 1}}.input(t)
	cause := errors.New("too few replicas")
	retry.RejectNew, next.RejectNew = cause, cause
	wantAppendResult(t, l, retry, 0, true)
	wantAppendError(t, l, next, cause)
}

func TestFullProducerMemoryRejectsOnlyTheNewProducersOfItsUser(t *testing.T) {
	node := budget.NewNode(1 << 20)
	e := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Memory = node }))
	l, err := Open(Options{
		Shared: e.shared, Dir: testDir, Shard: testShard, Config: e.config, Owner: budget.Owner{Tenant: "t"},
	})
	if err != nil {
		t.Fatal(err)
	}
	batch := func(p *recordbatch.Producer) AppendInput {
		in := batchSpec{producer: p}.input(t)
		in.User = "sender"
		return in
	}
	for id := range int64(guaranteedProducers) {
		wantAppendError(t, l, batch(&recordbatch.Producer{ID: id}), nil)
	}
	account := node.Share(budget.Producers).For(budget.Owner{Tenant: "t", User: "sender"})
	if got := account.Used(); got != guaranteedProducers*producerMemoryBytes {
		t.Errorf("the user is charged %d bytes for %d producers", got, guaranteedProducers)
	}
	account.Charge(1 << 20)
	wantAppendError(t, l, batch(&recordbatch.Producer{ID: guaranteedProducers}), ErrProducerMemoryFull)
	wantAppendError(t, l, batch(&recordbatch.Producer{ID: 0, BaseSequence: 1}), nil)
	wantAppendError(t, l, batch(nil), nil)
}

func TestLogThatLeadsAgainReadsWhatItReplicated(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Tail = NewTailCache(nil, 1<<20, s.Pool, nil) }))
	l, other := e.open(), newEnv(t, vfstest.NewMem()).open()
	mustAppend(t, l, batchSpec{value: "own"})
	mustAppend(t, other, batchSpec{value: "own"})
	mustAppend(t, other, batchSpec{value: "replicated", epoch: 1})
	if err := receive(t, l, other); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, l, batchSpec{value: "own again", epoch: 2})
	mustAppend(t, other, batchSpec{value: "own again", epoch: 2})
	for from := range ids.Offset(3) {
		wantBatches(t, mustReadAll(t, l, from), mustReadAll(t, other, from))
	}
}

func TestSyncEndFollowsTheBatchesThatAffectTransactions(t *testing.T) {
	for enabled, want := range map[bool][]ids.Offset{false: {0, 0, 0, 0}, true: {1, 1, 3, 4}} {
		l := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.SyncTransactions = enabled })).open()
		var got []ids.Offset
		for _, in := range []AppendInput{
			transactionalBatch(t, l, recordbatch.Producer{ID: 1}, "k", "v"),
			batchSpec{}.input(t),
			{End: &EndTransaction{ProducerID: 1}},
			keyedBatch(t, recordbatch.BuilderOptions{TransactionState: true}, 1000, "k", "v"),
		} {
			wantAppendError(t, l, in, nil)
			got = append(got, l.Bounds().SyncEnd)
		}
		if !slices.Equal(got, want) {
			t.Errorf("SyncTransactions = %v: got %v, want %v", enabled, got, want)
		}
	}
}

func TestAppendIsSyncedAfterSyncAge(t *testing.T) {
	for age, want := range map[time.Duration]ids.Offset{0: 0, time.Second: 1, time.Second + 1: 0} {
		synctest.Test(t, func(t *testing.T) {
			e := newEnv(t, vfstest.NewMem(), withMode(SyncNone), withConfig(func(c *Config) { c.SyncAge = age }))
			l := e.open()
			mustAppend(t, l, batchSpec{})
			time.Sleep(time.Second)
			synctest.Wait()
			e.shared.Syncer.RunQueued()
			if got := l.Bounds().DurableEnd; got != want {
				t.Errorf("SyncAge %v: the durable end is %d after a second, want %d", age, got, want)
			}
		})
	}
}

func TestRollNotifiesTheOwnerIfThereIsCleanupToDo(t *testing.T) {
	for _, tc := range []struct {
		name          string
		config        Config
		excess, dirty int
	}{
		{name: "no limit", config: Config{Delete: true}},
		{name: "size limit", config: Config{Delete: true, RetentionBytes: 1}, excess: 1},
		{name: "compacted", config: Config{Compact: true}, dirty: 1},
	} {
		excess, dirty := 0, 0
		l, err := Open(Options{
			Shared: newEnv(t, vfstest.NewMem()).shared, Dir: testDir, Shard: testShard, Config: tc.config,
			OnExcess: func() { excess++ }, OnDirty: func() { dirty++ },
		})
		if err != nil {
			t.Fatal(err)
		}
		mustAppend(t, l, batchSpec{})
		rollWithoutSync(t, l)
		if excess != tc.excess || dirty != tc.dirty {
			t.Errorf("%s: %d calls of OnExcess and %d of OnDirty, want %d and %d", tc.name, excess, dirty, tc.excess, tc.dirty)
		}
	}
}

func TestRolledSegmentIsSyncedAndSealedInTheBackground(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withMode(SyncNone), withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
	l := e.open()
	mustAppend(t, l, batchSpec{size: 600})
	mustAppend(t, l, batchSpec{size: 600})
	e.shared.Syncer.RunQueued()
	if _, err := e.fs.Stat(offsetName(testDir, 0, indexSuffix)); err != nil || l.Bounds().DurableEnd == 0 {
		t.Errorf("index file: %v; durable end %d", err, l.Bounds().DurableEnd)
	}
}

func TestFirstRollOfAnUnsyncedLogSyncsItsDirectory(t *testing.T) {
	for _, tc := range []struct {
		name        string
		synced      bool
		rolled      bool
		cause       error
		want, later error
	}{
		{name: "I/O error", cause: syscall.EIO, want: ErrFailed, later: ErrFailed},
		{name: "no descriptors", cause: syscall.EMFILE, want: ErrNothingWritten},
		{name: "already synced", synced: true, cause: syscall.EIO},
		{name: "second roll", rolled: true, cause: syscall.EIO},
	} {
		t.Run(tc.name, func(t *testing.T) {
			disk := vfstest.NewFault(vfstest.NewMem())
			e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
			l, large := e.open(), batchSpec{size: 600}
			mustAppend(t, l, large)
			if tc.synced {
				e.syncAndMaintain(l)
			}
			if tc.rolled {
				mustAppend(t, l, large)
			}
			disk.Add(vfstest.Rule{Match: opIn(vfstest.OpSyncDir), Err: tc.cause})
			wantAppendError(t, l, large.input(t), tc.want)
			disk.Clear()
			wantAppendError(t, l, large.input(t), tc.later)
		})
	}
}

func TestFailedWriteIsClassifiedByItsCause(t *testing.T) {
	for _, tc := range []struct {
		cause         error
		full, failing bool
	}{
		{cause: syscall.EIO, failing: true},
		{cause: syscall.ENOSPC, full: true},
		{cause: syscall.EMFILE},
	} {
		disk, reserve := vfstest.NewFault(vfstest.NewMem()), newReserve(t, &vfs.Space{})
		l := newEnv(t, disk, withShared(func(s *Shared) { s.Reserve = reserve })).open()
		disk.Add(vfstest.Rule{Match: segmentCalls(vfstest.OpOpen), Nth: 1, Err: tc.cause})
		wantAppendError(t, l, batchSpec{}.input(t), ErrNothingWritten)
		if reserve.Full() != tc.full || l.WritesFailing() != tc.failing {
			t.Errorf("%v: disk full = %v, writes failing = %v", tc.cause, reserve.Full(), l.WritesFailing())
		}
		reserve.Check()
		mustAppend(t, l, batchSpec{})
		if l.WritesFailing() {
			t.Errorf("%v: writes are still failing after a successful one", tc.cause)
		}
	}
}

// Otherwise a power loss could restore records that the caller was told were not written.
func TestRollbackIsCoveredByThePeriodicSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		e := newEnv(t, disk)
		l := e.open()
		e.shared.Syncer.Start()
		defer e.shared.Syncer.Close()
		mustAppend(t, l, batchSpec{})
		time.Sleep(2 * time.Hour)
		disk.Add(vfstest.Rule{Match: isSegmentWrite, Err: syscall.EIO, ShortWrite: true})
		wantAppendError(t, l, batchSpec{}.input(t), ErrNothingWritten)
		disk.Add(vfstest.Rule{Match: isSegmentSync, Err: syscall.EIO})
		time.Sleep(2 * time.Hour)
		if !slices.ContainsFunc(disk.Fired(), isSegmentSync) {
			t.Error("the segment was not synced")
		}
	})
}

func TestPreallocationNeedsTheSettingAndSpaceInTheSegment(t *testing.T) {
	in := batchSpec{size: preallocateThreshold}.input(t)
	for _, tc := range []struct {
		enabled bool
		spare   int64
		want    bool
	}{{true, 1, true}, {true, 0, false}, {false, 1, false}} {
		disk := vfstest.NewFault(vfstest.NewMem(), vfstest.Rule{Match: opIn(vfstest.OpPreallocate), Err: syscall.EINVAL})
		l := newEnv(t, disk, withConfig(func(c *Config) {
			c.Preallocate, c.SegmentBytes = tc.enabled, segmentHeaderBytes+int64(len(in.Batch))+tc.spare
		})).open()
		wantAppendError(t, l, in, nil)
		if got := disk.Fired(); len(got) > 0 != tc.want {
			t.Errorf("%+v: got calls %v", tc, got)
		}
	}
}

// The disk can return an older batch with valid offsets and a valid CRC if it has lost a write.
func TestReplacedBatchIsDetectedInTheLastBlockOfARolledSegment(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l, other := e.open(), newEnv(t, vfstest.NewMem()).open()
	sealAfter(t, l, plainBatch(t, "k", "new"))
	sealAfter(t, other, plainBatch(t, "k", "old"))
	name := offsetName(testDir, 0, segmentSuffix)
	mustReadAll(t, l, 0)
	overwriteFile(t, e.fs, name, readFile(t, other.shared.FS, name))
	if _, err := readAll(l, 0, 1<<20); errcode.Of(err) != errcode.CorruptBatch {
		t.Errorf("got %v, want a CorruptionError", err)
	}
}
