package log

import (
	"errors"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// Recovery removes the files left by interrupted operations and ignores unrelated files.
func TestRecoveryRemovesOrphanedFiles(t *testing.T) {
	tests := []struct {
		name string
		file string
		keep bool
	}{
		{"compaction_temp_file", offsetName(testDir, 0, cleanedSuffix), false},
		{"repair_temp_file", offsetName(testDir, 0, repairSuffix), false},
		{"entries_of_sealed_segment", offsetName(testDir, 0, entriesSuffix), false},
		{"entries_without_segment", offsetName(testDir, 999, entriesSuffix), false},
		{"index_without_segment", offsetName(testDir, 999, indexSuffix), false},
		{"snapshot_from_beyond_the_end", offsetName(testDir, 9999, producersSuffix), false},
		{"unrelated_file", testDir + "/README", true},
		{"invalid_segment_name", testDir + "/12.log", true},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			disk, want := multiSegmentLog(t, false)
			overwriteFile(t, disk, tc.file, []byte("whatever"))
			report := inspect(t, disk, InspectOptions{})
			if (report.Verdict() == Clean) != tc.keep {
				t.Errorf("unexpected verdict %v", report.Verdict())
			}
			l := newEnv(t, disk).open()
			wantBatches(t, mustReadAll(t, l, 0), want)
			if _, err := disk.Stat(tc.file); errors.Is(err, os.ErrNotExist) == tc.keep {
				t.Errorf("Stat after recovery: %v", err)
			}
		})
	}
}

// A process that is killed right after compaction has renamed its output leaves a name that a power loss can undo.
func TestRecoveryKeepsSupersededSegmentsUntilTheirReplacementIsDurable(t *testing.T) {
	d := storedLog{vfstest.NewMem(), t}
	e := newEnv(t, d.Mem, withConfig(enableCompaction))
	l := e.open()
	for _, key := range []string{"a", "b"} {
		mustAppend(t, l, batchSpec{key: key})
		rollAndSeal(t, l)
	}
	d.remove(indexSuffix, 1) // or the sync after its removal would cover the rename
	var killed *vfstest.Mem
	d.SetHook(func(op vfstest.Op) {
		if op.Kind == vfstest.OpRename && killed == nil && strings.HasPrefix(op.Path, testDir) {
			killed = d.ProcessKillImage()
		}
	})
	e.syncAndMaintain(l)
	if killed == nil {
		t.Fatal("compaction renamed no file")
	}
	var powerLosses []*vfstest.Mem
	killed.SetHook(func(op vfstest.Op) {
		if op.Kind == vfstest.OpRemove && op.Path == segmentPath(1) {
			for seed := range uint64(32) {
				powerLosses = append(powerLosses, killed.CrashImage(rand.New(rand.NewPCG(seed, 0))))
			}
		}
	})
	newEnv(t, killed, withConfig(enableCompaction)).open()
	killed.SetHook(nil)
	if len(powerLosses) == 0 {
		t.Fatal("recovery did not remove the superseded segment")
	}
	for seed, disk := range powerLosses {
		if got := mustReadRecords(t, newEnv(t, disk, withConfig(enableCompaction)).open(), 0); len(got) != 2 {
			t.Errorf("seed %d: the log has %d of its 2 records", seed, len(got))
		}
	}
}

// Simulate a crash after compaction renamed the merged segment but before it deleted the old ones.
func TestRecoveryRemovesSupersededSegments(t *testing.T) {
	build := func() (*vfstest.Mem, *env, *Log) {
		disk := vfstest.NewMem()
		e := newEnv(t, disk, withConfig(enableCompaction))
		l := e.open()
		for i := range 12 {
			in := keyedBatch(t, recordbatch.BuilderOptions{}, 1000, "same", strings.Repeat("x", 200+i))
			if _, err := l.Append(in); err != nil {
				t.Fatal(err)
			}
		}
		rollAndSeal(t, l)
		return disk, e, l
	}
	disk, e, l := build()
	before := map[string][]byte{}
	for _, name := range segmentFiles(t, disk) {
		before[name] = readFile(t, disk, name)
	}
	for range 4 {
		e.syncAndMaintain(l)
		if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 1000, "same", "y")); err != nil {
			t.Fatal(err)
		}
		rollAndSeal(t, l)
	}
	want := mustReadRecords(t, l, 0)
	if err := errors.Join(l.Close(true), e.journal.Close()); err != nil {
		t.Fatal(err)
	}
	removed := 0
	for name, b := range before {
		if _, err := disk.Stat(name); errors.Is(err, os.ErrNotExist) {
			overwriteFile(t, disk, name, b) // undo the deletion
			removed++
		}
	}
	if removed == 0 {
		t.Fatal("no segment was merged")
	}
	l = newEnv(t, disk).open()
	if diff := cmp.Diff(want, mustReadRecords(t, l, 0)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	for name := range before {
		base, _ := parseOffsetName(name[len(testDir)+1:], segmentSuffix)
		_, err := disk.Stat(name)
		inLog := false
		for _, s := range l.view.Load().segments {
			inLog = inLog || s.base == base
		}
		if inLog == errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: in the log %v, %v", name, inLog, err)
		}
	}
}

func TestRecoveryRebuildsStaleIndex(t *testing.T) {
	disk, want := multiSegmentLog(t, false)
	name := segmentFiles(t, disk)[0]
	index := strings.TrimSuffix(name, segmentSuffix) + indexSuffix
	head, x, err := readIndexFile(disk, index)
	if err != nil {
		t.Fatal(err)
	}
	change := []struct {
		name string
		do   func(h *indexHeader)
	}{
		{"identity", func(h *indexHeader) { h.identity++ }},
		{"size", func(h *indexHeader) { h.fileBytes += 200 }},
		{"end", func(h *indexHeader) { h.end++ }},
		{"epochs", func(h *indexHeader) { h.epochs = epochTable{{5, h.base}} }},
	}
	for _, tc := range change {
		t.Run(tc.name, func(t *testing.T) {
			corrupted := copyDisk(t, disk)
			h := head
			tc.do(&h)
			overwriteFile(t, corrupted, index, appendIndexFile(nil, h, x.view()))
			l, err := newEnv(t, corrupted).tryOpen()
			if tc.name == "epochs" {
				// Epochs that conflict with later segments are indistinguishable from corruption in those segments.
				var d *CorruptionError
				if !errors.As(err, &d) {
					t.Errorf("Open = %v, want a CorruptionError", err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			wantBatches(t, mustReadAll(t, l, 0), want)
			now, _, err := readIndexFile(corrupted, index)
			if err != nil || now.identity != head.identity || now.end != head.end {
				t.Errorf("index was not rebuilt: %+v, %v", now, err)
			}
		})
	}
}

func TestFailedRepairIsRetriedOnNextOpen(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpTruncate, vfstest.OpSync, vfstest.OpRemove, vfstest.OpSyncDir} {
		mem := vfstest.NewMem()
		e := newEnv(t, mem, withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
		l := e.open()
		want := appendMany(t, l, 3)
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		appendMany(t, l, 6)
		if err := errors.Join(l.Close(false), e.journal.Close()); err != nil {
			t.Fatal(err)
		}
		files := segmentFiles(t, mem)
		first := files[1] // an unsynced segment that is followed by intact ones
		b := readFile(t, mem, first)
		overwriteFile(t, mem, first, b[:len(b)-10])
		disk := vfstest.NewFault(mem, vfstest.Rule{Match: func(op vfstest.Op) bool {
			return op.Kind == kind && strings.HasPrefix(op.Path, testDir)
		}, Nth: 1, Err: errors.New("injected error")})
		e = newEnv(t, disk)
		if _, err := e.tryOpen(); err == nil || !strings.Contains(err.Error(), "injected error") {
			t.Fatalf("%v fails: %v", kind, err)
		}
		l, err := e.tryOpen()
		if err != nil {
			t.Fatalf("%v failed, then: %v", kind, err)
		}
		got := mustReadAll(t, l, 0)
		if len(got) < 3 {
			t.Fatalf("%d batches are left", len(got))
		}
		wantBatches(t, got[:3], want)
	}
}

// killedLog returns a log with the batches of a storedLog, whose process was killed when only the records below mark
// had been synced.
func killedLog(t *testing.T, mark ids.Offset) storedLog {
	t.Helper()
	disk := vfstest.NewMem()
	e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = segmentEndPos }))
	l := e.open()
	for base := ids.Offset(0); base < 12; base += 2 {
		if mustAppend(t, l, storedBatch(base)); base+2 == mark {
			testutil.Must(t, errors.Join(l.Sync(), l.sealPending(), e.journal.WriteMarks()))
		}
	}
	return storedLog{disk.ProcessKillImage(), t}
}

func TestReopenedLogMakesItsRecordsDurableAsConfigured(t *testing.T) {
	for name, tc := range map[string]struct {
		option       envOption
		mark         ids.Offset
		atOpen, soon bool
	}{
		"on commit":               {withMode(SyncOnCommit), 10, true, true},
		"sync on open":            {withConfig(func(c *Config) { c.SyncOnOpen = true }), 10, true, true},
		"periodic":                {withMode(SyncPeriodic), 10, false, true},
		"never":                   {withMode(SyncNone), 10, false, false},
		"never, with a roll":      {withMode(SyncNone), 6, false, true},
		"on commit, with a roll":  {withMode(SyncOnCommit), 6, true, true},
		"on commit, without mark": {withMode(SyncOnCommit), 10, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := killedLog(t, tc.mark)
				if strings.HasSuffix(name, "without mark") {
					loseJournal(t, d.Mem)
				}
				e := newEnv(t, d.Mem, tc.option)
				l := e.open()
				if got := l.Bounds().DurableEnd; (got == 12) != tc.atOpen {
					t.Errorf("the durable end is %d after Open", got)
				}
				e.shared.Syncer.Start()
				defer e.shared.Syncer.Close()
				time.Sleep(time.Hour)
				synctest.Wait()
				if got := l.Bounds().DurableEnd; (got == 12) != tc.soon {
					t.Errorf("the durable end is %d after a sync interval", got)
				}
				if tc.soon {
					wantLayout(t, worstCaseCrash(d.Mem), storedLayout)
				}
			})
		})
	}
}

func TestReopenedLogSyncsRolledSegmentsEvenIfTheLastIsSynced(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := e.open()
	mustAppend(t, l, storedBatch(0))
	testutil.Must(t, errors.Join(l.Sync(), e.journal.WriteMarks()))
	mustAppend(t, l, storedBatch(2))
	rollWithoutSync(t, l)
	disk = disk.ProcessKillImage()
	newEnv(t, disk, withMode(SyncOnCommit)).open()
	wantLayout(t, worstCaseCrash(disk), "0-2 2-4")
}

// After a failed sync, the kernel may keep serving pages that it will never write.
func TestReopenedLogRewritesTheRecordsOfAFailedSync(t *testing.T) {
	for _, unreadable := range []bool{false, true} {
		d := killedLog(t, 6)
		disk := vfstest.NewFault(d.Mem)
		e := newEnv(t, disk, withMode(SyncNone))
		testutil.Must(t, e.journal.RecordSyncFailure(testShard))
		if unreadable {
			disk.Add(vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
				return readsBatches(4)(op) && op.Off == secondBatchPos
			}})
			if _, err := e.tryOpen(); !errors.Is(err, syscall.EIO) {
				t.Errorf("got %v, want the read error", err)
			}
			disk.Clear()
		}
		// The sealed segment has no unsynced records, so a fault in its file must not keep the log from opening.
		disk.Add(vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
			return isSync(op) && op.Path == segmentPath(0)
		}})
		written := map[string]int64{}
		d.SetHook(func(op vfstest.Op) {
			if isSegmentWrite(op) {
				written[op.Path] += op.Len
			}
		})
		l := e.open()
		want := map[string]int64{segmentPath(4): segmentEndPos - secondBatchPos, segmentPath(8): segmentEndPos}
		if diff := cmp.Diff(want, written); diff != "" {
			t.Errorf("rewritten bytes (-want +got):\n%s", diff)
		}
		if got := e.journal.Get(testShard); l.Bounds().DurableEnd != 12 || got.SyncFailed {
			t.Errorf("the log has %+v and the journal %+v, want all records synced", l.Bounds(), got)
		}
		wantLayout(t, worstCaseCrash(d.Mem), storedLayout)
	}
}

func TestReopenedLogWithoutSegmentsHasNothingToSync(t *testing.T) {
	d := newStoredLog(t, 0)
	d.remove(segmentSuffix, 0, 4, 8)
	testutil.Must(t, d.RemoveAll(testDir))
	e := newEnv(t, d.Mem)
	testutil.Must(t, e.journal.RecordSyncFailure(testShard))
	if b := e.open().Bounds(); b.End != 0 || b.DurableEnd != 0 {
		t.Errorf("got %+v, want an empty log", b)
	}
}

func TestReopenedLogDeletesTheSegmentsBelowItsStoredStart(t *testing.T) {
	d := newStoredLog(t, 12)
	d.setStart(4)
	l := newEnv(t, d.Mem).open()
	l.RequirePermits()
	if _, err := l.Maintain(t.Context()); err != nil || d.exists(0, segmentSuffix) || !d.exists(4, segmentSuffix) {
		t.Errorf("the segments %v remain, error %v; deleted records must free their space", segmentFiles(t, d), err)
	}
}

func TestReopenedLogIsChargedForItsProducersAndIndexes(t *testing.T) {
	open := func(d storedLog) (*Log, func() (producers, indexes int64)) {
		e := newEnv(t, d.Mem, withShared(func(s *Shared) { s.Memory = budget.NewNode(1 << 30) }))
		l := e.open()
		return l, func() (int64, int64) { return e.shared.producerMemory.Used(), e.shared.indexes.memory.Used() }
	}
	l, used := open(newStoredLog(t, 12))
	producers, activeIndex := used()
	if producers == 0 || activeIndex == 0 {
		t.Errorf("%d bytes of producers and %d of the active index count against the memory limit", producers, activeIndex)
	}
	testutil.Must(t, l.TruncateTo(10))
	if got, _ := used(); got != producers {
		t.Errorf("the same producer costs %d bytes after a truncation, and %d before", got, producers)
	}
	rebuilt := newStoredLog(t, 12)
	rebuilt.remove(indexSuffix, 0)
	for name, d := range map[string]storedLog{"rebuilt": rebuilt, "unsealed": killedLog(t, 6)} {
		_, used := open(d)
		if _, got := used(); got <= activeIndex {
			t.Errorf("the index of a %s segment does not count against the memory limit", name)
		}
	}
}

func TestReopenedSegmentsStayDamagedAfterATruncation(t *testing.T) {
	d := newStoredLog(t, 12)
	p := replicaOn(t, d.Mem, true)
	d.damageBatch(4, firstBatchPos)
	testutil.Must(t, errors.Join(p.l.Scrub(noPace), p.l.TruncateTo(10)))
	if r, err := NextRepair(p.options(), p.l, ids.NoOffset); r == nil || r.Base() != 4 {
		t.Errorf("got the repair %v and the error %v, want a repair of segment 4", r, err)
	}
}

func TestReopenedLogSyncsNewRecordsAlthoughAnOldSegmentIsLost(t *testing.T) {
	for _, mark := range []ids.Offset{12, lostMark} {
		d := newStoredLog(t, mark)
		l := newEnv(t, d.Mem, withMode(SyncNone)).open()
		d.remove(segmentSuffix, 0)
		mustAppend(t, l, storedBatch(12))
		if end, err := l.SyncNow(); end != 14 || err != nil {
			t.Errorf("mark=%d: synced up to %d with %v; old damage must not stop appends", mark, end, err)
		}
	}
}

// A scrub reads only synced bytes.
func TestReopenedLogScrubsAnUnsealedSegmentBelowTheMark(t *testing.T) {
	d := newStoredLog(t, 12)
	d.remove(indexSuffix, 0)
	l := newEnv(t, d.Mem, withMode(SyncNone), withShared(func(s *Shared) { s.VerifyAllOnOpen = true })).open()
	d.damageBatch(0, firstBatchPos)
	if err := l.Scrub(noPace); err != nil || !l.Damaged() {
		t.Errorf("got %v and damaged=%t, want the damage to be found", err, l.Damaged())
	}
}

// A log that does not open serves none of its records.
func TestReopenedLogNeedsAWorkingSyncOnlyForUnsyncedRecords(t *testing.T) {
	for mark, want := range map[ids.Offset]error{12: nil, 10: ErrFailed} {
		disk := vfstest.NewFault(killedLog(t, mark).Mem, vfstest.Rule{Match: isSegmentSync, Err: syscall.EIO})
		if _, err := newEnv(t, disk, withMode(SyncOnCommit)).tryOpen(); !errors.Is(err, want) {
			t.Errorf("synced up to %d of 12: got %v, want %v", mark, err, want)
		}
	}
}

func TestReopenedLogSyncsATransactionOnlyIfConfigured(t *testing.T) {
	for _, enabled := range []bool{false, true} {
		disk := vfstest.NewMem()
		l := newEnv(t, disk, withMode(SyncNone)).open()
		beginTransaction(t, l, 1, "k", "v")
		option := withShared(func(s *Shared) { s.SyncTransactions = enabled })
		l = newEnv(t, disk.ProcessKillImage(), withMode(SyncNone), option).open()
		if b := l.Bounds(); b.End != 1 || (b.DurableEnd == 1) != enabled {
			t.Errorf("SyncTransactions=%t: the log has %+v after Open", enabled, b)
		}
	}
}
