package log

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// checkpointAndEvict does what a round of checkpoints does for l, and then evicts its stored index entries.
func checkpointAndEvict(l *Log) {
	if p := l.checkpoints.syncRecords(l.checkpoints.prepare()); l.shared.Journal.SyncMarks() == nil {
		l.checkpoints.finish(p)
	}
	l.shared.Syncer.checkpoints.syncFiles()
	for _, s := range l.view.Load().segments {
		if x := s.idx.Load(); x != nil {
			x.evictStored()
		}
	}
}

func isCheckpointFile(name string) bool {
	return strings.HasPrefix(path.Base(name), "checkpoint.") || strings.HasSuffix(name, entriesSuffix)
}

// removeCheckpoints removes and returns the log's checkpoint and entries files.
func removeCheckpoints(t testing.TB, disk vfs.FS) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	entries, _ := disk.ReadDir(testDir)
	for _, e := range entries {
		if name := testDir + "/" + e.Name; isCheckpointFile(name) {
			files[name] = readFile(t, disk, name)
			if err := disk.Remove(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	return files
}

// segmentReads returns a disk that counts the bytes read from segments, apart from their headers.
func segmentReads(inner vfs.FS) (disk *vfstest.Fault, bytes *int) {
	bytes = new(int)
	return vfstest.NewFault(inner, vfstest.Rule{Err: errors.ErrUnsupported, Match: func(op vfstest.Op) bool {
		if op.Kind == vfstest.OpRead && strings.HasSuffix(op.Path, segmentSuffix) && op.Off > 0 {
			*bytes += int(op.Len)
		}
		return false
	}}), bytes
}

func closeAll(t testing.TB, e *env, l *Log) {
	t.Helper()
	if err := l.Close(true); err != nil {
		t.Fatal(err)
	}
	e.shared.Syncer.Close()
	if err := e.journal.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestStartAfterCleanCloseReadsNoRecords(t *testing.T) {
	mem := vfstest.NewMem()
	e := newEnv(t, mem)
	l := e.open()
	want := appendMany(t, l, 300)
	closeAll(t, e, l)

	disk, read := segmentReads(worstCaseCrash(mem))
	l = newEnv(t, disk).open()
	want = append(want, appendMany(t, l, 1)...)
	if n := len(l.active.idx.Load().view()); *read > 0 || n > 2 {
		t.Errorf("read %d bytes of records and %d index entries", *read, n)
	}
	// A reader that lags a little loads only a few entries.
	mustReadAll(t, l, l.Bounds().End-10)
	if e := l.active.idx.Load().entries.Load(); e.omitted < 100 {
		t.Errorf("only %d entries are omitted", e.omitted)
	}
	wantBatches(t, mustReadAll(t, l, 0), want)
}

func TestTruncationAfterACheckpointDoesNotScanTheSegment(t *testing.T) {
	disk, read := segmentReads(vfstest.NewMem())
	e := newEnv(t, disk)
	l := e.open()
	want := appendMany(t, l, 300)
	checkpointAndEvict(l)
	want = append(want, appendMany(t, l, 2)...)
	end := l.Bounds().End
	appendMany(t, l, 2)
	e, l = e.restart(l, true) // the latest checkpoint includes the records to truncate
	if err := l.TruncateTo(end); err != nil {
		t.Fatal(err)
	}
	_, l = e.restart(l, false)
	if size := int(l.Bounds().SizeBytes); *read > size/10 {
		t.Errorf("read %d of %d bytes", *read, size)
	}
	wantBatches(t, mustReadAll(t, l, 0), want)
}

func TestCheckpointDoesNotHideMissingRecords(t *testing.T) {
	disk, _ := multiSegmentLog(t, false)
	names := segmentFiles(t, disk)
	active := names[len(names)-1]
	good := readFile(t, disk, active)
	for size := range len(good) {
		cut := copyDisk(t, disk)
		overwriteFile(t, cut, active, good[:size])
		if _, err := newEnv(t, cut).tryOpen(); !errors.As(err, new(*CorruptionError)) {
			t.Fatalf("with %d of %d bytes: %v", size, len(good), err)
		}
	}
}

// transactionalLog returns a closed log with producers, an aborted and an open transaction, and an entries file.
func transactionalLog(t *testing.T) *vfstest.Mem {
	disk := vfstest.NewMem()
	e := newEnv(t, disk, withConfig(func(c *Config) { c.IndexIntervalBytes, c.SegmentAge = 1, math.MaxInt64 }))
	l := e.open()
	beginTransaction(t, l, 1, "k", "v")
	beginTransaction(t, l, 2, "k", "v")
	checkpointAndEvict(l)
	endTransaction(t, l, 2, false)
	mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 3}, epoch: 4})
	closeAll(t, e, l)
	return disk
}

// describeLog returns the state of l that recovery must restore.
func describeLog(t testing.TB, l *Log) string {
	t.Helper()
	b := l.Bounds()
	var out strings.Builder
	fmt.Fprintln(&out, b.Start, b.End, b.DurableEnd, b.Epoch, b.SizeBytes, l.view.Load().epochs)
	for p := range l.Producers {
		fmt.Fprintln(&out, p, l.producers.byID[p.ID].recent)
	}
	aborted, err := l.Aborted(b.Start, b.End)
	found, ok, timeErr := l.OffsetForTime(1500, b.End)
	fmt.Fprintln(&out, aborted, err, found, ok, timeErr, l.OpenTransactions(), l.producers.generationStarts)
	l.SetFloor(b.End)
	fmt.Fprintln(&out, l.LastStable(), crcOf(bytes.Join(mustReadAll(t, l, b.Start), nil)))
	return out.String()
}

// wantSameAsScan opens copies of disk with and without its checkpoints, and compares the logs.
func wantSameAsScan(t testing.TB, disk *vfstest.Mem, where string) {
	t.Helper()
	bare := copyDisk(t, disk)
	removeCheckpoints(t, bare)
	want, got := describeLog(t, newEnv(t, bare).open()), describeLog(t, newEnv(t, copyDisk(t, disk)).open())
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("%s (-scan +checkpoint):\n%s", where, diff)
	}
}

func TestDamagedCheckpointOnlyCausesAScan(t *testing.T) {
	testutil.SlowWithRace(t)
	disk := transactionalLog(t)
	files := removeCheckpoints(t, copyDisk(t, disk))
	if len(files) != checkpointSlots+1 {
		t.Fatalf("got %d files", len(files))
	}
	for name, good := range files {
		for at := range good {
			flipped := slices.Clone(good)
			flipped[at] ^= 1 << (at % 8)
			for _, bad := range [][]byte{flipped, good[:at]}[:1+at%16/15] {
				damaged := copyDisk(t, disk)
				overwriteFile(t, damaged, name, bad)
				wantSameAsScan(t, damaged, fmt.Sprintf("%s at byte %d", name, at))
			}
		}
	}
}

// The stale files stand for a rollback to a release that changes the log and ignores them.
func TestRecoveryFromCheckpointsEqualsAScan(t *testing.T) {
	testutil.SlowWithRace(t)
	for run := range uint64(envInt("FELIX_SIM_STEPS", 3000) / 300) {
		rnd := rand.New(rand.NewPCG(uint64(envInt("FELIX_SIM_SEED", 1)), 900+run))
		disk, memory := vfstest.NewMem(), budget.NewNode(1<<30)
		var e *env
		var l *Log
		start := func() {
			e = newEnv(t, disk, withShared(func(s *Shared) { s.Memory = memory }), withConfig(func(c *Config) {
				c.SegmentBytes, c.SegmentAge, c.IndexIntervalBytes = 3000, math.MaxInt64, 1+rnd.IntN(200)
			}))
			l = e.open()
		}
		start()
		var stale []map[string][]byte
		for step := range 300 {
			switch n := rnd.IntN(100); {
			case n < 65:
				appendRandom(t, l, rnd)
			case n < 77:
				checkpointAndEvict(l)
			case n < 80:
				l.syncInBackground()
			case n < 83:
				mustReadAll(t, l, max(l.Bounds().Start, l.Bounds().End-ids.Offset(rnd.IntN(20))))
			case n < 88:
				if err := l.TruncateTo(max(l.Bounds().Start, l.Bounds().End-ids.Offset(rnd.IntN(6)))); err != nil {
					t.Fatal(err)
				}
			case n < 89:
				if err := l.AdvanceStart(l.Bounds().End); err != nil {
					t.Fatal(err)
				}
			default:
				if err := errors.Join(l.Close(n%2 == 0), e.journal.WriteMarks()); err != nil {
					t.Fatal(err)
				}
				releaseSealedIndexes(&e.shared.indexes)
				if used := memory.Share(budget.SegmentIndexes).Used(); used != 0 {
					t.Fatalf("run %d, step %d: %d bytes are still charged", run, step, used)
				}
				disk = []*vfstest.Mem{disk.ProcessKillImage(), disk.CrashImage(rnd)}[rnd.IntN(2)]
				stale = append(stale, removeCheckpoints(t, copyDisk(t, disk)))
				for name, b := range stale[max(0, len(stale)-1-rnd.IntN(6)/4*rnd.IntN(4))] {
					overwriteFile(t, disk, name, b)
				}
				wantSameAsScan(t, disk, fmt.Sprintf("run %d, step %d", run, step))
				start()
			}
		}
	}
}

// releaseSealedIndexes empties c. It is the only owner of a charge that outlasts a log.
func releaseSealedIndexes(c *indexCache) {
	for c.order.len() > 0 {
		if item := c.order.pop(); item.partOf == nil {
			c.memory.Release(item.bytes)
		}
	}
}

// appendRandom appends the next batch or marker of one of a few producers. The batches have equal sizes, so that stale
// checkpoints end at the boundaries of other batches.
func appendRandom(t *testing.T, l *Log, rnd *rand.Rand) {
	t.Helper()
	p := recordbatch.Producer{ID: rnd.Int64N(4)}
	if known := l.producers.byID[p.ID]; known != nil {
		p.BaseSequence = known.lastSeq + 1
	}
	in := keyedBatch(t, recordbatch.BuilderOptions{Transactional: p.ID > 1, Producer: &p}, 1000+rnd.Int64N(600), "k", "v")
	in.Verification, _ = l.BeginVerification(p.ID, p.Epoch)
	if p.ID > 1 && rnd.IntN(3) == 0 {
		in = AppendInput{End: &EndTransaction{ProducerID: p.ID, Commit: rnd.IntN(2) == 0}}
	}
	in.Epoch = max(0, l.Bounds().Epoch) + ids.LeaderEpoch(rnd.IntN(10)/9)
	wantAppendError(t, l, in, nil)
}

func TestCheckpointIsUsableAfterAllRecordsWereDeletedUnderAnotherLeader(t *testing.T) {
	disk, read := segmentReads(vfstest.NewMem())
	e := newEnv(t, disk)
	l := e.open()
	mustAppend(t, l, batchSpec{epoch: 3})
	if err := l.AdvanceStart(1); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, l, batchSpec{epoch: 5})
	if _, l = e.restart(l, true); *read > 0 || l.EpochAt(1) != 5 {
		t.Errorf("read %d bytes; the epoch is %d", *read, l.EpochAt(1))
	}
}

func TestScrubFindsDamageBeforeACheckpoint(t *testing.T) {
	for _, withEntries := range []bool{true, false} {
		disk := transactionalLog(t)
		name := segmentFiles(t, disk)[0]
		b := readFile(t, disk, name)
		b[segmentHeaderBytes+recordbatch.HeaderSize] ^= 1
		overwriteFile(t, disk, name, b)
		if !withEntries {
			overwriteFile(t, disk, offsetName(testDir, 0, entriesSuffix), nil)
		}
		e := newEnv(t, disk)
		l := e.open()
		if err := l.Scrub(func(int) error { return nil }); err != nil || !l.Damaged() {
			t.Fatalf("damaged: %v, %v", l.Damaged(), err)
		}
		peer := newEnv(t, transactionalLog(t))
		source := peer.open()
		opts := Options{Shared: e.shared, Dir: testDir, Shard: testShard, Config: e.config}
		r, err := NextRepair(opts, l, ids.NoOffset)
		for err == nil && !r.Complete() {
			var transfer Transfer
			transfer, err = new(IntactReader).Read(Options{Shared: peer.shared}, source, r.Next(), 1<<20)
			if err == nil {
				_, _, err = r.Add(&transfer, source.Bounds().End, false)
			}
		}
		if err == nil {
			err = r.Finish()
		}
		if err != nil {
			t.Fatal(err)
		}
		_, l = e.restart(l, true)
		wantBatches(t, mustReadAll(t, l, 0), mustReadAll(t, source, 0))
		if open := l.OpenTransactions(); len(open) != 1 || open[0].ID != 1 {
			t.Errorf("the open transactions are %v", open)
		}
	}
}

func FuzzCheckpoint(f *testing.F) {
	disk, _ := multiSegmentLog(f, false)
	for _, b := range removeCheckpoints(f, disk) {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, err := parseCheckpoint(b); err == nil && len(c.index.view()) == 0 {
			t.Error("the last entry is missing")
		}
		file := vfstest.NewMem()
		overwriteFile(t, file, "entries", b)
		if f, err := file.OpenFile("entries", 0, 0); err == nil && len(b) >= 2*storedEntryBytes {
			_, _, _ = readEntries(f, len(b)%2, len(b)/storedEntryBytes+len(b)%3/2, 0)
		}
	})
}
