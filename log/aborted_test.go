package log

import (
	"errors"
	"math"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func wantAborted(t *testing.T, l *Log, from, end ids.Offset, want ...AbortedTransaction) {
	t.Helper()
	if got, err := l.Aborted(from, end); err != nil || !slices.Equal(got, want) {
		t.Errorf("Aborted(%d, %d) = %v, %v, want %v", from, end, got, err, want)
	}
}

func TestAbortedListsTheTransactionsThatOverlapTheRange(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	beginTransaction(t, l, 1, "k", "v")
	beginTransaction(t, l, 2, "k", "v")
	endTransaction(t, l, 2, false)
	rollAndSeal(t, l)
	endTransaction(t, l, 1, false)
	beginTransaction(t, l, 3, "k", "v")
	endTransaction(t, l, 3, true)
	endTransaction(t, l, 4, false) // has no records
	control := keyedBatch(t, recordbatch.BuilderOptions{Control: true}, 1000, "not a", "marker")
	control.Origin = OriginCoordinator
	wantAppendError(t, l, control, nil)
	beginTransaction(t, l, 5, "k", "v")
	endTransaction(t, l, 5, false)

	inner := AbortedTransaction{ProducerID: 2, First: 1, Marker: 2, Stable: 0}
	outer := AbortedTransaction{ProducerID: 1, First: 0, Marker: 3, Stable: 4}
	last := AbortedTransaction{ProducerID: 5, First: 8, Marker: 9, Stable: 10}
	wantAborted(t, l, 0, 10, inner, outer, last)
	wantAborted(t, l, 0, 1, outer)
	wantAborted(t, l, 2, 3, inner, outer)
	wantAborted(t, l, 3, 4, outer)
	wantAborted(t, l, 4, 8)
	wantAborted(t, l, 4, 9, last)
}

func TestAbortedSetContainsOnlyTheDataOfAbortedTransactions(t *testing.T) {
	set := NewAbortedSet([]AbortedTransaction{
		{ProducerID: 1, First: 10, Marker: 20}, {ProducerID: 1, First: 30, Marker: 40},
	})
	for _, tc := range []struct {
		name           string
		id, offset     int64
		plain, control bool
		want           bool
	}{
		{name: "earlier transaction", id: 1, offset: 9},
		{name: "first batch", id: 1, offset: 10, want: true},
		{name: "last batch", id: 1, offset: 19, want: true},
		{name: "not transactional", id: 1, offset: 19, plain: true},
		{name: "other producer", id: 2, offset: 19},
		{name: "marker", id: 1, offset: 20, control: true},
		{name: "committed in between", id: 1, offset: 21},
		{name: "second transaction", id: 1, offset: 30, want: true},
		{name: "later transaction", id: 1, offset: 41},
	} {
		h := keyedBatch(t, recordbatch.BuilderOptions{
			BaseOffset: tc.offset, Producer: &recordbatch.Producer{ID: tc.id},
			Transactional: !tc.plain, Control: tc.control,
		}, 1000, "k", "v").Header
		if got := set.Contains(&h); got != tc.want {
			t.Errorf("%s: Contains = %v", tc.name, got)
		}
	}
}

// logWithAborts returns a reopened log whose indexes are not loaded. Each of its n sealed segments has an aborted
// transaction of one record.
func logWithAborts(t *testing.T, disk vfs.FS, n int64) (e *env, l *Log, aborted []AbortedTransaction) {
	t.Helper()
	e = newEnv(t, disk)
	l = e.open()
	for id := range n {
		first := l.Bounds().End
		beginTransaction(t, l, id, "k", "v")
		endTransaction(t, l, id, false)
		rollAndSeal(t, l)
		aborted = append(aborted, AbortedTransaction{ProducerID: id, First: first, Marker: first + 1, Stable: first + 2})
	}
	e, l = e.restart(l, true)
	return e, l, aborted
}

// An incomplete list would make a consumer read aborted records.
func TestAbortedFailsIfAnIndexCannotBeRead(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	_, l, aborted := logWithAborts(t, disk, 2)
	disk.Add(vfstest.Rule{Match: opOn(vfstest.OpOpen, indexSuffix), Nth: 2, Err: syscall.EMFILE})
	if got, err := l.Aborted(0, 4); got != nil || !errors.Is(err, syscall.EMFILE) {
		t.Errorf("got %v, %v, want EMFILE", got, err)
	}
	wantAborted(t, l, 0, 4, aborted...)
}

func TestAbortedOmitsAMarkerThatIsTruncatedDuringTheCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, gate := vfstest.NewFault(vfstest.NewMem()), make(chan struct{})
		_, l, aborted := logWithAborts(t, disk, 1)
		beginTransaction(t, l, 7, "k", "v")
		endTransaction(t, l, 7, false)
		disk.Add(vfstest.Rule{Match: opOn(vfstest.OpOpen, indexSuffix), Nth: 1, Block: gate})
		var wg sync.WaitGroup
		wg.Go(func() { wantAborted(t, l, 0, 4, aborted...) })
		synctest.Wait()
		if err := l.TruncateTo(3); err != nil {
			t.Error(err)
		}
		endTransaction(t, l, 7, true)
		close(gate)
		wg.Wait()
	})
}

func TestAbortedFailsIfRetentionPassesTheRangeDuringTheCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, gate := vfstest.NewFault(vfstest.NewMem()), make(chan struct{})
		e, l, _ := logWithAborts(t, disk, 2)
		disk.Add(vfstest.Rule{Match: opOn(vfstest.OpClose, indexSuffix), Nth: 1, Block: gate})
		var wg sync.WaitGroup
		wg.Go(func() {
			if got, err := l.Aborted(0, 4); errcode.Of(err) != errcode.OffsetOutOfRange {
				t.Errorf("got %v, %v, want a range error", got, err)
			}
		})
		synctest.Wait()
		l.Grant(Permit{Start: 2})
		e.syncAndMaintain(l)
		close(gate)
		wg.Wait()
	})
}

func TestAbortedSucceedsWhileTheLogKeepsRolling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, gate := vfstest.NewFault(vfstest.NewMem()), make(chan struct{})
		_, l, aborted := logWithAborts(t, disk, readAttempts)
		disk.Add(vfstest.Rule{Match: opOn(vfstest.OpOpen, indexSuffix), Block: gate})
		var wg sync.WaitGroup
		wg.Go(func() { wantAborted(t, l, 0, 2*readAttempts, aborted...) })
		for range readAttempts {
			synctest.Wait()
			mustAppend(t, l, batchSpec{})
			rollWithoutSync(t, l)
			gate <- struct{}{}
		}
		wg.Wait()
	})
}

func TestAbortedTransactionsAreChargedToTheIndexBudget(t *testing.T) {
	const transactions = 20
	node := budget.NewNode(64 << 20)
	l := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Memory = node }),
		withConfig(func(c *Config) { c.IndexIntervalBytes, c.SegmentAge = 1<<20, math.MaxInt64 })).open()
	for id := range int64(transactions) {
		beginTransaction(t, l, id, "k", "v")
		endTransaction(t, l, id, false)
	}
	if used := node.Share(budget.SegmentIndexes).Used(); used < transactions*abortedBytes {
		t.Errorf("%d bytes are charged for %d transactions", used, transactions)
	}
}

func TestPartialAbortedTransactionInvalidatesAnIndex(t *testing.T) {
	want := []AbortedTransaction{{1, 2, 3, 4}, {5, 6, 7, 8}}
	b := appendAborted(nil, want)
	if got, err := parseAborted(b); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
	if got, err := parseAborted(b[:len(b)-1]); !errors.Is(err, errIndex) {
		t.Errorf("without the last byte: %v, %v", got, err)
	}
}
