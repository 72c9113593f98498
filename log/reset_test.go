package log

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"path"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestResetKeepsProducersAcrossTruncationAndRestart(t *testing.T) {
	leader := newEnv(t, vfstest.NewMem()).open()
	retried := []batchSpec{
		{records: 3, epoch: 7, producer: &recordbatch.Producer{ID: 5}},
		{records: 3, epoch: 7, producer: &recordbatch.Producer{ID: nativeID}},
	}
	for _, b := range retried {
		mustAppend(t, leader, b)
	}
	if err := leader.AdvanceStart(6); err != nil {
		t.Fatal(err)
	}
	st, err := leader.StartState()
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	if err := errors.Join(err, l.Reset(st)); err != nil {
		t.Fatal(err)
	}
	for range keptSnapshots + 1 {
		mustAppend(t, l, batchSpec{epoch: 8})
		rollAndSeal(t, l)
	}
	if l.Reset(StartState{Base: 1, Producers: st.Producers}) == nil {
		t.Fatal("Reset accepted a snapshot of another offset")
	}
	if err := l.TruncateTo(6); err != nil {
		t.Fatal(err)
	}
	_, l = e.restart(l, false)
	if b := l.Bounds(); b.Start != 6 || b.End != 6 || b.Epoch != 7 {
		t.Errorf("got %+v, want an empty log at 6 with epoch 7", b)
	}
	for i, b := range retried {
		if r := mustAppend(t, l, b); !r.Duplicate || int(r.Base) != 3*i {
			t.Errorf("retry of batch %d: %+v", i, r)
		}
	}
}

func TestResetRejectsAnInvalidStartStateAndChangesNothing(t *testing.T) {
	valid := StartStateAt(20, 5)
	later := withLaterFormat("0"+producersSuffix, valid.Producers, versionByte)
	for name, st := range map[string]StartState{
		"other offset":     {Base: 21, Epoch: 5, Producers: valid.Producers},
		"invalid epoch":    {Base: 20, Epoch: -2, Producers: valid.Producers},
		"missing snapshot": {},
		"later format":     {Base: 20, Epoch: 5, Producers: later},
	} {
		d := newStoredLog(t, 12)
		l := newEnv(t, d.Mem).open()
		err := l.Reset(st)
		if errcode.Of(err) != errcode.InvalidRequest || errors.Is(err, ErrLaterFormat) != (name == "later format") {
			t.Errorf("%s: got %v, want InvalidRequest", name, err)
		}
		wantLayout(t, copyDisk(t, d.Mem), storedLayout)
		testutil.Must(t, l.Reset(StartStateAt(20, ids.NoEpoch)))
	}
}

func TestResetForgetsTheOldRecordsAndWhatWasDecidedAboutThem(t *testing.T) {
	d := newStoredLog(t, 12)
	l := newEnv(t, d.Mem, withShared(func(s *Shared) { s.Tail = NewTailCache(nil, 1<<20, s.Pool, testMetrics) })).open()
	mustAppend(t, l, storedBatch(12))
	l.SetCommit(14)
	l.Grant(Permit{Start: 14, CompactEnd: 14, PurgeEnd: 14})
	testutil.Must(t, l.Reset(StartStateAt(12, 3)))
	if l.Commit() != 0 || l.Permit() != (Permit{Start: 12}) {
		t.Errorf("the commit offset %d and the permit %+v would apply to other records", l.Commit(), l.Permit())
	}
	for _, disk := range powerLosses(d.Mem) {
		if b := wantLayout(t, disk, "").Bounds(); b.Start != 12 || b.End != 12 || b.Epoch != 3 {
			t.Errorf("after a power loss: got %+v, want an empty log at 12 with epoch 3", b)
		}
	}
	in := batchSpec{epoch: 5}.input(t)
	_, err := l.Append(in)
	testutil.Must(t, err)
	wantBatches(t, mustReadAll(t, l, 12), [][]byte{in.Batch})
}

// preservedDirs returns the directories that Preserve has created.
func preservedDirs(t *testing.T, disk *vfstest.Mem) (dirs []string) {
	t.Helper()
	entries, err := disk.ReadDir(path.Dir(testDir))
	testutil.Must(t, err)
	for _, e := range entries {
		if strings.Contains(e.Name, preservedInfix) {
			dirs = append(dirs, path.Dir(testDir)+"/"+e.Name)
		}
	}
	return dirs
}

func TestInterruptedResetOrDropNeverLeavesPartOfTheOldLog(t *testing.T) {
	st := StartStateAt(20, 5)
	for name, tc := range map[string]struct {
		change    func(*Log) error
		end       ids.Offset
		preserves bool
	}{
		"reset":    {func(l *Log) error { return l.Reset(st) }, 20, false},
		"preserve": {func(l *Log) error { return l.PreserveAndReset(st) }, 20, true},
		"drop":     {(*Log).Drop, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			d := newStoredLog(t, 12)
			l := newEnv(t, d.Mem).open()
			var crashes []*vfstest.Mem
			d.SetHook(func(vfstest.Op) { crashes = append(crashes, powerLosses(d.Mem)[:4]...) })
			testutil.Must(t, tc.change(l))
			d.SetHook(nil)
			interrupted := len(crashes)
			for i, disk := range append(crashes, powerLosses(d.Mem)...) {
				p := replicaOn(t, disk, false)
				preserved := preservedDirs(t, disk)
				if len(preserved) > 0 && IsMissing(p.options()) {
					continue
				}
				l := p.open()
				b := l.Bounds()
				old := layout(mustReadAll(t, l, b.Start)) == storedLayout
				done := b.Start == tc.end && b.End == tc.end
				if !done && (i >= interrupted || !old && b.End > 0) {
					t.Fatalf("crash %d of %d left %+v", i, interrupted, b)
				}
				if !old && (len(preserved) == 1) != tc.preserves {
					t.Fatalf("crash %d left the preserved directories %v", i, preserved)
				}
				mustAppend(t, l, batchSpec{epoch: 5})
				testutil.Must(t, l.Sync())
				if got := newEnv(t, disk.CrashImage(rand.New(rand.NewPCG(1, 1)))).open().Bounds(); got.End != b.End+1 {
					t.Fatalf("crash %d: the log ends at %d after an append at %d and a restart", i, got.End, b.End)
				}
			}
		})
	}
}

func TestDropClosesTheLogAndRemovesItsDirectory(t *testing.T) {
	d := newStoredLog(t, 12)
	l := newEnv(t, d.Mem).open()
	testutil.Must(t, l.Drop())
	wantAppendError(t, l, storedBatch(12).input(t), ErrClosed)
	if _, err := d.Stat(testDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the directory remains: %v", err)
	}
}

func TestPreserveKeepsALogAndItsSetAsideCopyApart(t *testing.T) {
	d := newStoredLog(t, 12)
	disk := vfstest.NewFault(d.Mem)
	p := replicaOn(t, disk, false)
	opts := p.options()
	testutil.Must(t, PreserveSetAside(opts)) // there is none yet
	testutil.Must(t, errors.Join(SetAside(opts), p.journal.Drop(testShard)))
	l := p.open()
	mustAppend(t, l, batchSpec{})
	testutil.Must(t, l.Close(true))
	disk.Add(vfstest.Rule{Match: opIn(vfstest.OpRename), Nth: 1, Err: syscall.EIO})
	if err := Preserve(opts); !errors.Is(err, syscall.EIO) {
		t.Fatalf("got %v, so the caller would drop the only copy of the records", err)
	}
	testutil.Must(t, errors.Join(Preserve(opts), PreserveSetAside(opts)))
	for _, image := range powerLosses(d.Mem) {
		if dirs := preservedDirs(t, image); len(dirs) != 2 {
			t.Fatalf("a power loss leaves the directories %v, want two", dirs)
		}
	}
}

func TestStartStateBeginsWithTheBatchOfTheLogStart(t *testing.T) {
	l := newEnv(t, newStoredLog(t, 12).Mem).open()
	for _, tc := range [][2]ids.Offset{{4, 4}, {7, 6}, {12, 12}} {
		testutil.Must(t, l.AdvanceStart(tc[0]))
		if st, err := l.StartState(); err != nil || st.Base != tc[1] {
			t.Errorf("log start %d: a follower would begin at %d, want %d; error %v", tc[0], st.Base, tc[1], err)
		}
	}
}
