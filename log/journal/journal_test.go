package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const dir = "data/journal"

func shard(n int) ids.ShardID {
	return ids.ShardID{Topic: ids.TopicID{byte(n % 3), 1}, Partition: int32(n)}
}

func newDisk(t testing.TB) *vfstest.Mem {
	t.Helper()
	disk := vfstest.NewMem()
	if err := errors.Join(disk.MkdirAll("data", 0o755), disk.SyncDir(".")); err != nil {
		t.Fatal(err)
	}
	return disk
}

func open(t testing.TB, fs vfs.FS, opts Options) *Journal {
	t.Helper()
	j, err := Open(fs, dir, opts)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

func newestFile(t testing.TB, fs vfs.FS) string {
	t.Helper()
	entries, err := fs.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	return dir + "/" + entries[len(entries)-1].Name
}

func overwriteFile(t testing.TB, fs vfs.FS, name string, b []byte) {
	t.Helper()
	f, err := fs.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt(b, 0)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}

func expectEntry(t *testing.T, got, want Entry) {
	t.Helper()
	if got != want {
		t.Fatalf("got  %+v\nwant %+v", got, want)
	}
}

func listFiles(t *testing.T, fs vfs.FS) (names []string) {
	t.Helper()
	entries, err := fs.ReadDir(dir)
	testutil.Must(t, err)
	for _, e := range entries {
		names = append(names, dir+"/"+e.Name)
	}
	return names
}

// powerLosses returns several of the states in which a power loss could leave disk.
func powerLosses(disk *vfstest.Mem) (images []*vfstest.Mem) {
	for seed := range uint64(16) {
		images = append(images, disk.CrashImage(rand.New(rand.NewPCG(seed, 0))))
	}
	return images
}

// expectDurable checks the entry that shard 1 has after a power loss.
func expectDurable(t *testing.T, disk *vfstest.Mem, want Entry) {
	t.Helper()
	for _, crashed := range powerLosses(disk) {
		expectEntry(t, open(t, crashed, Options{}).Get(shard(1)), want)
	}
}

// failFirst returns a rule that fails the next call of one kind.
func failFirst(kind vfstest.OpKind, err error) vfstest.Rule {
	return vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == kind }, Nth: 1, Err: err}
}

// blockWriter starts an update of shard 2 and blocks its sync. release lets it continue, and waits until the journal is
// idle. It requires synctest.
func blockWriter(t *testing.T, j *Journal, disk *vfstest.Fault) (release func()) {
	gate := make(chan struct{})
	rule := failFirst(vfstest.OpDatasync, nil)
	rule.Block = gate
	disk.Add(rule)
	inBackground(t, func() error { return j.SetCommit(shard(2), 1) })
	return func() {
		synctest.Wait()
		close(gate)
		synctest.Wait()
	}
}

// inBackground starts a call that must succeed, and waits until it has blocked. It requires synctest.
func inBackground(t *testing.T, call func() error) {
	go func() {
		if err := call(); err != nil {
			t.Error(err)
		}
	}()
	synctest.Wait()
}

func TestEntriesSurviveReopenAndRewrite(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	if !j.Fresh() || j.ConsumeCleanShutdown() {
		t.Error("a new journal must be fresh and must not report a clean shutdown")
	}
	if diff := cmp.Diff(Entry{StartEpoch: -1, MarkKnown: true}, j.Get(shard(1))); diff != "" {
		t.Errorf("an absent entry (-want +got):\n%s", diff)
	}
	j.SetMark(shard(1), Mark{End: 100, Segment: 50, Bytes: 4000, Headers: 7})
	j.RaiseStart(shard(1), 10, 2)
	err := errors.Join(
		j.SetStart(shard(2), 33), j.SetCommit(shard(2), 44), j.SetPurgedEnd(shard(3), 5),
		j.RewindMark(shard(4), Mark{End: 9, Segment: 0, Bytes: 99, Headers: 1}), j.SetStart(shard(6), 1),
		j.DeleteTopic(shard(6).Topic),
	)
	if err != nil {
		t.Fatal(err)
	}
	// Shards 3 and 6 belong to the deleted topic.
	want := map[int]Entry{
		1: {Mark: 100, MarkSegment: 50, MarkBytes: 4000, MarkHeaders: 7, MarkKnown: true, Start: 10, StartEpoch: 2},
		2: {MarkKnown: true, Start: 33, Commit: 44, StartEpoch: -1},
		3: {MarkKnown: true, StartEpoch: -1},
		4: {Mark: 9, MarkBytes: 99, MarkHeaders: 1, MarkKnown: true, StartEpoch: -1},
		6: {MarkKnown: true, StartEpoch: -1},
	}
	check := func(when string, get func(ids.ShardID) Entry) {
		t.Helper()
		for n, e := range want {
			if diff := cmp.Diff(e, get(shard(n))); diff != "" {
				t.Errorf("%s: shard %d (-want +got):\n%s", when, n, diff)
			}
		}
	}
	check("first", j.Get)
	if err := j.SetPurgedEnd(shard(3), 7); err != nil {
		t.Fatal(err)
	}
	want[3] = Entry{MarkKnown: true, StartEpoch: -1, PurgedEnd: 7}
	for round := range 3 {
		if err := errors.Join(j.Close(), j.Close()); err != nil {
			t.Fatal(err)
		}
		view, err := Load(disk, dir)
		if err != nil || !view.Found || view.TornBytes != 0 || view.Clean {
			t.Fatalf("%+v, %v", view, err)
		}
		check("loaded", view.Get)
		j = open(t, disk, Options{})
		check(fmt.Sprint("round ", round), j.Get)
		if j.Fresh() {
			t.Error("an old journal is fresh")
		}
		j.mu.Lock()
		j.writing = true
		j.mu.Unlock()
		if err := j.rewrite(); err != nil {
			t.Fatal(err)
		}
		j.mu.Lock()
		j.writing = false
		j.mu.Unlock()
		check("after a rewrite", j.Get)
	}
}

func TestCleanShutdownFlag(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	j.SetMark(shard(1), Mark{End: 5})
	if err := errors.Join(j.MarkCleanShutdown(), j.Close()); err != nil {
		t.Fatal(err)
	}
	for range 2 { // Load does not clear the flag
		if v, err := Load(disk, dir); err != nil || !v.Clean {
			t.Fatalf("%+v, %v", v, err)
		}
	}
	j = open(t, disk, Options{})
	if !j.ConsumeCleanShutdown() {
		t.Error("clean shutdown was not detected")
	}
	if j.ConsumeCleanShutdown() {
		t.Error("clean shutdown flag was not cleared")
	}
	if e := j.Get(shard(1)); e.Mark != 5 {
		t.Errorf("%+v", e)
	}
	crashed := open(t, disk.CrashImage(rand.New(rand.NewPCG(1, 1))), Options{})
	if crashed.ConsumeCleanShutdown() {
		t.Error("a crash was reported as a clean shutdown")
	}
	if err := errors.Join(j.MarkCleanShutdown(), j.SetCommit(shard(2), 3), j.Close()); err != nil {
		t.Fatal(err)
	}
	if open(t, disk, Options{}).ConsumeCleanShutdown() {
		t.Error("a later update did not clear the clean shutdown flag")
	}
}

func TestWriteMarksDoesNotSync(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	syncs := 0
	disk.SetHook(func(op vfstest.Op) {
		if op.Kind == vfstest.OpDatasync || op.Kind == vfstest.OpSync {
			syncs++
		}
	})
	for i := range 100 {
		j.SetMark(shard(i%10), Mark{End: ids.Offset(i)})
	}
	if err := errors.Join(j.WriteMarks(), j.WriteMarks()); err != nil {
		t.Fatal(err)
	}
	if syncs != 0 {
		t.Errorf("%d syncs", syncs)
	}
	killed := open(t, disk.ProcessKillImage(), Options{})
	for i := range 10 {
		if e := killed.Get(shard(i)); e.Mark != ids.Offset(90+i) {
			t.Errorf("shard %d: %+v", i, e)
		}
	}
	size := j.size
	j.SetMark(shard(1), Mark{End: 91}) // unchanged, so nothing is written
	if err := j.WriteMarks(); err != nil || j.size != size {
		t.Errorf("%v, %d bytes more", err, j.size-size)
	}
	// A buffered mark must not overwrite a later RewindMark.
	j.SetMark(shard(1), Mark{End: 500})
	if err := errors.Join(j.RewindMark(shard(1), Mark{End: 20}), j.WriteMarks()); err != nil {
		t.Fatal(err)
	}
	if e := open(t, disk.ProcessKillImage(), Options{}).Get(shard(1)); e.Mark != 20 {
		t.Errorf("%+v", e)
	}
}

func TestMarksUnknown(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{MarksUnknown: true})
	if j.Get(shard(1)).MarkKnown {
		t.Error("MarkKnown is true despite MarksUnknown")
	}
	j.SetMark(shard(2), Mark{})
	if err := errors.Join(j.SetStart(shard(3), 5), j.Close()); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		j = open(t, disk, Options{})
		if j.Get(shard(1)).MarkKnown || j.Get(shard(3)).MarkKnown || !j.Get(shard(2)).MarkKnown {
			t.Errorf("%+v %+v %+v", j.Get(shard(1)), j.Get(shard(3)), j.Get(shard(2)))
		}
		j.writing = true
		if err := j.rewrite(); err != nil {
			t.Fatal(err)
		}
		j.writing = false
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestGroupCommit checks that concurrent updates share syncs.
func TestGroupCommit(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	gate := make(chan struct{})
	var once sync.Once
	disk.SetHook(func(op vfstest.Op) {
		if op.Kind == vfstest.OpDatasync {
			once.Do(func() { <-gate })
		}
	})
	const n = 20
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if err := j.SetCommit(shard(i), ids.Offset(i+1)); err != nil {
				t.Error(err)
			}
		})
	}
	for queued := 0; queued < n-1; { // wait until the others are queued after the blocked sync
		j.mu.Lock()
		queued = 0
		if j.pending != nil {
			queued = len(j.pending.records)
		}
		j.mu.Unlock()
	}
	close(gate)
	wg.Wait()
	if j.syncs != 2 {
		t.Errorf("%d syncs for %d changes", j.syncs, n)
	}
	for i := range n {
		if e := j.Get(shard(i)); e.Commit != ids.Offset(i+1) {
			t.Errorf("shard %d: %+v", i, e)
		}
	}
}

// TestRewrite checks that a growing journal is rewritten and that old files are deleted.
func TestRewrite(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{RewriteBytes: 2000})
	for i := range 500 {
		j.SetMark(shard(i%7), Mark{End: ids.Offset(i)})
		if err := j.SetStart(shard(i%7), ids.Offset(i)); err != nil {
			t.Fatal(err)
		}
	}
	if j.seq < 5 || j.size > 10_000 {
		t.Errorf("file %d of %d bytes", j.seq, j.size)
	}
	entries, err := disk.ReadDir(dir)
	if err != nil || len(entries) != 1 {
		t.Errorf("%v, %v", entries, err)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	j = open(t, disk, Options{})
	for i := 493; i < 500; i++ {
		if e := j.Get(shard(i % 7)); e.Start != ids.Offset(i) || e.Mark != ids.Offset(i) {
			t.Errorf("shard %d: %+v", i%7, e)
		}
	}
}

func TestFileOfASmallStateStaysBelowTheLimit(t *testing.T) {
	const limit = 2000
	j := open(t, newDisk(t), Options{RewriteBytes: limit})
	for i := range 2000 {
		if err := j.SetStart(shard(i%7), ids.Offset(i)); err != nil {
			t.Fatal(err)
		}
		if j.size >= limit {
			t.Fatalf("file %d has %d bytes after %d updates", j.seq, j.size, i)
		}
	}
}

func TestStateAboveTheLimitIsNotRewrittenAtEachUpdate(t *testing.T) {
	j := open(t, newDisk(t), Options{RewriteBytes: 100})
	for i := range 2000 {
		if err := j.SetStart(shard(i%200), ids.Offset(i)); err != nil {
			t.Fatal(err)
		}
	}
	if j.seq > 30 {
		t.Errorf("2000 updates of 200 shards wrote %d files", j.seq)
	}
}

// runWorkload performs a series of journal updates and calls onCommit after each successful SetCommit.
func runWorkload(fs vfs.FS, onCommit func(n int, commit ids.Offset)) error {
	j, _ := Open(fs, dir, Options{RewriteBytes: 700})
	if j == nil {
		return nil // an injected fault prevented startup
	}
	for i := range 25 {
		j.SetMark(shard(i%4), Mark{End: ids.Offset(i), Bytes: 48})
		if i%5 == 4 {
			_ = j.WriteMarks()
		}
		commit := j.Get(shard(i%4)).Commit + 1
		err := j.SetCommit(shard(i%4), commit)
		switch k := errcode.Of(err); {
		case err == nil:
			if got := j.Get(shard(i % 4)).Commit; got != commit {
				return fmt.Errorf("commit is %d after %d was set", got, commit)
			}
			onCommit(i%4, commit)
		case k != errcode.Overloaded && k != errcode.StorageFailed:
			return fmt.Errorf("kind %v: %w", k, err)
		case k == errcode.Overloaded && j.Get(shard(i%4)).Commit == commit:
			return errors.New("a rejected update is visible")
		}
	}
	_ = j.MarkCleanShutdown()
	_ = j.Close()
	return nil
}

// checkCommitOffsets reopens the journal and checks each shard's commit offset. It must be the acknowledged value in
// commits, or the next one, whose write may have been in flight.
func checkCommitOffsets(fs vfs.FS, commits *[4]ids.Offset) error {
	j, err := Open(fs, dir, Options{})
	if err != nil {
		return err
	}
	for n, want := range commits {
		if got := j.Get(shard(n)).Commit; got != want && got != want+1 {
			return fmt.Errorf("commit of shard %d is %d, want %d", n, got, want)
		}
	}
	if err := j.SetCommit(shard(9), 9); err != nil {
		return err
	}
	return j.Close()
}

func TestCommittedUpdatesSurviveIOErrors(t *testing.T) {
	probe := vfstest.NewFault(newDisk(t))
	if err := runWorkload(probe, func(int, ids.Offset) {}); err != nil {
		t.Fatal(err)
	}
	for n := int64(1); n <= probe.Calls(); n++ {
		for _, rule := range []vfstest.Rule{{Nth: n, Err: syscall.EIO}, {Nth: n, Err: syscall.ENOSPC, ShortWrite: true}, {Nth: n, Err: syscall.EIO, Sticky: true}} {
			disk := newDisk(t)
			faulty := vfstest.NewFault(disk, rule)
			var commits [4]ids.Offset
			err := runWorkload(faulty, func(n int, commit ids.Offset) { commits[n] = commit })
			if err == nil {
				err = checkCommitOffsets(disk.ProcessKillImage(), &commits)
			}
			if err == nil {
				err = checkCommitOffsets(disk.CrashImage(rand.New(rand.NewPCG(1, uint64(n)))), &commits)
			}
			if err != nil {
				t.Fatalf("call %d %v, sticky %v: %v", n, faulty.Fired(), rule.Sticky, err)
			}
		}
	}
}

func TestCommittedUpdatesSurviveCrashes(t *testing.T) {
	disk := newDisk(t)
	type crashPoint struct {
		disk    *vfstest.Mem
		commits [4]ids.Offset
	}
	var points []crashPoint
	var commits [4]ids.Offset
	n := uint64(0)
	disk.SetHook(func(vfstest.Op) {
		points = append(points, crashPoint{disk.ProcessKillImage(), commits})
		for range 5 {
			n++
			points = append(points, crashPoint{disk.CrashImage(rand.New(rand.NewPCG(2, n))), commits})
		}
	})
	if err := runWorkload(disk, func(n int, commit ids.Offset) { commits[n] = commit }); err != nil {
		t.Fatal(err)
	}
	disk.SetHook(nil)
	for i, m := range points {
		again := m.disk.ProcessKillImage()
		if err := checkCommitOffsets(m.disk, &m.commits); err != nil {
			t.Fatalf("crash point %d: %v", i, err)
		}
		if i%5 == 0 { // also crash during recovery
			var inner []*vfstest.Mem
			again.SetHook(func(vfstest.Op) { n++; inner = append(inner, again.CrashImage(rand.New(rand.NewPCG(3, n)))) })
			if _, err := Open(again, dir, Options{}); err != nil {
				t.Fatal(err)
			}
			again.SetHook(nil)
			for _, d := range inner {
				if err := checkCommitOffsets(d, &m.commits); err != nil {
					t.Fatalf("crash point %d, recovery interrupted: %v", i, err)
				}
			}
		}
	}
}

// After any bit flip or torn write, Open must either recover all synced records or fail.
func TestCorruptionIsNeverSilent(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	for i := range 6 {
		if err := j.SetStartWithEpoch(shard(i), 9, ids.LeaderEpoch(i)); err != nil {
			t.Fatal(err)
		}
	}
	name := newestFile(t, disk)
	good, err := readFile(disk, name)
	if err != nil {
		t.Fatal(err)
	}
	marker := len(good) - recordHeaderBytes // the final sync marker is not itself synced
	check := func(what string, bad []byte) {
		t.Helper()
		corrupted := disk.ProcessKillImage()
		overwriteFile(t, corrupted, name, bad)
		j, err := Open(corrupted, dir, Options{})
		var d *CorruptionError
		if errors.As(err, &d) {
			if d.File != name || errcode.Of(err) != errcode.StorageFailed || d.Position >= int64(len(good)) {
				t.Fatalf("%s: %v", what, err)
			}
			if left, rerr := readFile(corrupted, name); rerr != nil || !bytes.Equal(left, bad) {
				t.Fatalf("%s: Open modified a corrupt file", what)
			}
			return
		}
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		for i := range 6 {
			if e := j.Get(shard(i)); e.StartEpoch != ids.LeaderEpoch(i) || e.Start != 9 {
				t.Fatalf("%s: entry of shard %d is %+v", what, i, e)
			}
		}
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
	}
	for at := range marker {
		bad := bytes.Clone(good)
		bad[at] ^= 1 << (at % 8)
		check(fmt.Sprint("flip at byte ", at), bad)
	}
	for cut := marker; cut < len(good); cut++ {
		check(fmt.Sprint("truncated to ", cut), good[:cut])
	}
	for _, tail := range [][]byte{{0}, make([]byte, 700), bytes.Repeat([]byte{7}, 99)} {
		check("trailing bytes", append(bytes.Clone(good), tail...))
	}
	newer := bytes.Clone(good)
	newer[9] = formatVersion + 1
	corrupted := disk.ProcessKillImage()
	overwriteFile(t, corrupted, name, newer)
	if _, err := Open(corrupted, dir, Options{}); !errors.Is(err, errHeader) {
		t.Errorf("a damaged version: %v", err)
	}
}

func TestFailedSyncIsPermanent(t *testing.T) {
	disk := vfstest.NewFault(newDisk(t))
	j := open(t, disk, Options{})
	disk.Add(failFirst(vfstest.OpDatasync, syscall.EIO))
	if err := j.SetCommit(shard(1), 5); !errors.Is(err, ErrFailed) || !errors.Is(err, syscall.EIO) {
		t.Fatalf("%v", err)
	}
	if e := j.Get(shard(1)); e.Commit != 0 {
		t.Errorf("a failed update is visible: %+v", e)
	}
	if err := j.SetCommit(shard(1), 5); !errors.Is(err, ErrFailed) {
		t.Errorf("a later change: %v", err)
	}
	if err := j.Close(); err != nil {
		t.Errorf("close: %v", err)
	}
	if err := j.SetCommit(shard(1), 5); !errors.Is(err, ErrClosed) {
		t.Errorf("after the close: %v", err)
	}
}

func FuzzJournalFile(f *testing.F) {
	disk := newDisk(f)
	j := open(f, disk, Options{})
	err := errors.Join(j.SetCommit(shard(1), 2), j.SetPurgedEnd(shard(1), 3), j.SetStart(shard(2), 9),
		j.RewindMark(shard(1), Mark{1, 2, 3, 4}), j.DeleteTopic(shard(2).Topic), j.MarkCleanShutdown())
	if err != nil {
		f.Fatal(err)
	}
	good, err := readFile(disk, newestFile(f, disk))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good)
	f.Add(good[:len(good)-3])
	for _, r := range []record{
		{kind: kindStartEpoch, shard: shard(1), offset: 5, epoch: 7},
		{kind: kindStartEpoch, shard: shard(1), epoch: 7},
		{kind: kindDrop, shard: shard(1)},
		{kind: kindMarker, shard: shard(1), marker: Marker{Epoch: 3, LastEpoch: 1, End: 5}},
		{kind: kindSyncFailed, shard: shard(1)},
		{kind: kindUnknownMarks},
	} {
		f.Add(appendRecord(bytes.Clone(good), r))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if b = bytes.Clone(b); len(b)%3 != 0 {
			rechecksum(b) // so that inputs reach the parser
		}
		st := newState(true)
		n, _, err := replay("f", b, j.seq, st)
		if err != nil {
			return
		}
		// The valid prefix must replay on its own, and a rewrite must preserve the state.
		again := newState(true)
		if m, _, err := replay("f", b[:n], j.seq, again); err != nil || m != n {
			t.Fatalf("%d, %v", m, err)
		}
		rewritten := newState(true)
		k := &Journal{st: st}
		body := k.stateRecordsLocked()
		file := append(appendHeader(nil, fileHeader{seq: 1, initialBytes: headerBytes + int64(len(body))}), body...)
		if _, _, err := replay("g", file, 1, rewritten); err != nil {
			t.Fatal(err)
		}
		for id, sl := range st.shards {
			var got Entry
			if r := rewritten.shards[id]; r != nil {
				got = r.Entry
			} else {
				got = emptyEntry(rewritten.marksKnown)
			}
			if got != sl.Entry {
				t.Fatalf("%v: %+v, was %+v", id, got, sl.Entry)
			}
		}
	})
}

// rechecksum recomputes the header and record checksums of a journal file, stopping at an invalid length.
func rechecksum(b []byte) {
	if len(b) < headerBytes {
		return
	}
	binary.BigEndian.PutUint32(b[headerBytes-4:], crc32.Checksum(b[:headerBytes-4], castagnoli))
	for b = b[headerBytes:]; len(b) >= recordHeaderBytes; {
		n := recordHeaderBytes + int(binary.BigEndian.Uint16(b[4:]))
		if n > len(b) {
			return
		}
		binary.BigEndian.PutUint32(b, crc32.Checksum(b[4:n], castagnoli))
		b = b[n:]
	}
}

func TestBufferedUpdatesPreserveFlags(t *testing.T) {
	j := open(t, newDisk(t), Options{MarksUnknown: true})
	j.RaiseStart(shard(1), 5, 0)
	j.SetMark(shard(2), Mark{End: 3})
	if err := errors.Join(j.RecordSyncFailure(shard(2)), j.WriteMarks()); err != nil {
		t.Fatal(err)
	}
	if j.Get(shard(1)).MarkKnown {
		t.Error("raising the start offset made an unknown mark known")
	}
	if !j.Get(shard(2)).SyncFailed {
		t.Error("an earlier mark cleared the sync failure")
	}
}

func TestDurableUpdatesSurviveAPowerLoss(t *testing.T) {
	s, marker := shard(1), Marker{Epoch: 4, LastEpoch: 3, End: 20}
	for name, tc := range map[string]struct {
		update func(*Journal) error
		change func(*Entry)
	}{
		"start":        {func(j *Journal) error { return j.SetStart(s, 7) }, func(e *Entry) { e.Start = 7 }},
		"lower_start":  {func(j *Journal) error { return j.SetStart(s, 4) }, func(*Entry) {}},
		"commit":       {func(j *Journal) error { return j.SetCommit(s, 11) }, func(e *Entry) { e.Commit = 11 }},
		"lower_commit": {func(j *Journal) error { return j.SetCommit(s, 9) }, func(*Entry) {}},
		"purged_end":   {func(j *Journal) error { return j.SetPurgedEnd(s, 9) }, func(e *Entry) { e.PurgedEnd = 9 }},
		"marker":       {func(j *Journal) error { return j.SetMarker(s, marker, true) }, func(e *Entry) { e.Marker = marker }},
		"start_and_epoch": {
			func(j *Journal) error { return j.SetStartWithEpoch(s, 7, 3) },
			func(e *Entry) { e.Start, e.StartEpoch = 7, 3 },
		},
		"lower_start_and_epoch": {func(j *Journal) error { return j.SetStartWithEpoch(s, 4, 1) }, func(*Entry) {}},
		"rewound_mark": {
			func(j *Journal) error { return j.RewindMark(s, Mark{End: 12}) },
			func(e *Entry) { e.Mark = 12 },
		},
		"synced_marks": {
			func(j *Journal) error { j.SetMark(s, Mark{End: 30}); j.RaiseCommit(s, 25); return j.SyncMarks() },
			func(e *Entry) { e.Mark, e.Commit = 30, 25 },
		},
		"close": {
			func(j *Journal) error { j.SetMark(s, Mark{End: 30}); return j.Close() },
			func(e *Entry) { e.Mark = 30 },
		},
		"drop": {
			func(j *Journal) error { return j.Drop(s) },
			func(e *Entry) { *e = Entry{MarkKnown: true, StartEpoch: -1, Dropped: true} },
		},
		"recreate": {
			func(j *Journal) error { return errors.Join(j.Drop(s), j.Recreate(s, Mark{End: 3, Segment: 3}, 1)) },
			func(e *Entry) { *e = Entry{MarkKnown: true, Mark: 3, MarkSegment: 3, Start: 3, StartEpoch: 1} },
		},
		"deleted_topic": {
			func(j *Journal) error { return j.DeleteTopic(s.Topic) },
			func(e *Entry) { *e = Entry{MarkKnown: true, StartEpoch: -1} },
		},
	} {
		t.Run(name, func(t *testing.T) {
			disk := newDisk(t)
			j := open(t, disk, Options{})
			testutil.Must(t, errors.Join(
				j.RewindMark(s, Mark{End: 20}), j.SetStartWithEpoch(s, 5, 2), j.SetCommit(s, 10), j.SetPurgedEnd(s, 8),
			))
			want := Entry{MarkKnown: true, Mark: 20, Start: 5, StartEpoch: 2, Commit: 10, PurgedEnd: 8}
			tc.change(&want)
			testutil.Must(t, tc.update(j))
			expectEntry(t, j.Get(s), want)
			expectDurable(t, disk, want)
		})
	}
}

func TestBufferedOffsetsAndEpochsOnlyIncrease(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	j.RaiseStart(shard(1), 10, 2)
	j.RaiseStart(shard(1), 10, ids.NoEpoch)
	j.RaiseStart(shard(1), 9, 1)
	j.RaiseCommit(shard(1), 20)
	j.RaiseCommit(shard(1), 19)
	want := Entry{MarkKnown: true, Start: 10, StartEpoch: 2, Commit: 20}
	expectEntry(t, j.Get(shard(1)), want)
	testutil.Must(t, j.WriteMarks())
	expectEntry(t, open(t, disk.ProcessKillImage(), Options{}).Get(shard(1)), want)
}

func TestDropDiscardsBufferedUpdates(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	j.SetMark(shard(1), Mark{End: 9})
	j.RaiseStart(shard(1), 3, 1)
	j.RaiseCommit(shard(1), 8)
	testutil.Must(t, errors.Join(j.Drop(shard(1)), j.Drop(shard(2)), j.SyncMarks()))
	dropped := Entry{MarkKnown: true, StartEpoch: -1, Dropped: true}
	expectEntry(t, j.Get(shard(2)), dropped) // it had no entry
	expectDurable(t, disk, dropped)
}

func TestUpdatesThatChangeNothingDoNotWaitForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(newDisk(t))
		j := open(t, disk, Options{})
		testutil.Must(t, j.SetPurgedEnd(shard(1), 5))
		release := blockWriter(t, j, disk)
		testutil.Must(t, errors.Join(j.WriteMarks(), j.SetPurgedEnd(shard(1), 5), j.DeleteTopic(shard(3).Topic)))
		release()
	})
}

func TestConcurrentClosesBothSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(newDisk(t))
		j := open(t, disk, Options{})
		release := blockWriter(t, j, disk)
		inBackground(t, j.Close)
		inBackground(t, j.Close)
		release()
	})
}

func TestCleanShutdownFlagStaysUntilItIsConsumed(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	testutil.Must(t, errors.Join(j.MarkCleanShutdown(), j.Close()))
	testutil.Must(t, open(t, disk, Options{}).Close())
	faulty := vfstest.NewFault(disk)
	j = open(t, faulty, Options{})
	faulty.Add(failFirst(vfstest.OpWrite, syscall.ENOSPC))
	if j.ConsumeCleanShutdown() {
		t.Error("a clean shutdown was reported although the flag could not be cleared")
	}
	if !open(t, disk, Options{}).ConsumeCleanShutdown() {
		t.Error("the flag was lost")
	}
}

func TestOpenTruncatesATornWriteDurably(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	testutil.Must(t, errors.Join(j.MarkCleanShutdown(), j.Close()))
	name := newestFile(t, disk)
	good, err := readFile(disk, name)
	testutil.Must(t, err)
	overwriteFile(t, disk, name, append(good, 1, 2, 3))
	if view, err := Load(disk, dir); err != nil || view.TornBytes != 3 {
		t.Fatalf("got %+v, %v; want 3 torn bytes", view, err)
	}
	open(t, disk, Options{})
	for _, crashed := range powerLosses(disk) {
		if view, err := Load(crashed, dir); err != nil || view.TornBytes != 0 {
			t.Fatalf("got %+v, %v; want no torn bytes", view, err)
		}
	}
}

// After a failed sync, the next process reads records from the page cache that will never reach the disk.
func TestUpdatesAreDurableAfterTheSyncOfAnEarlierProcessFailed(t *testing.T) {
	disk := newDisk(t)
	j := open(t, vfstest.NewFault(disk, failFirst(vfstest.OpDatasync, syscall.EIO)), Options{})
	for n := range 100 { // more than a page
		j.SetMark(shard(n), Mark{End: 9})
	}
	if err := j.SyncMarks(); !errors.Is(err, ErrFailed) {
		t.Fatalf("got %v, want ErrFailed", err)
	}
	j = open(t, disk, Options{})
	testutil.Must(t, j.RewindMark(shard(1), Mark{End: 5}))
	expectDurable(t, disk, Entry{MarkKnown: true, Mark: 5, StartEpoch: -1})
}

// The page cache shows the next process a clean shutdown, although its sync has failed.
func TestUpdatesAreDurableAfterTheLastSyncOfAShutdownFailed(t *testing.T) {
	disk := newDisk(t)
	j := open(t, vfstest.NewFault(disk, failFirst(vfstest.OpDatasync, syscall.EIO)), Options{})
	for n := range 100 { // more than a page
		j.SetMark(shard(n), Mark{End: 9})
	}
	if err := j.MarkCleanShutdown(); !errors.Is(err, ErrFailed) {
		t.Fatalf("got %v, want ErrFailed", err)
	}
	// A full disk must neither prevent the start, nor make the journal forget those pages.
	j = open(t, vfstest.NewFault(disk, failFirst(vfstest.OpWrite, syscall.ENOSPC)), Options{})
	if err := j.SetCommit(shard(1), 3); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("got %v, want ENOSPC", err)
	}
	testutil.Must(t, j.RewindMark(shard(1), Mark{End: 5}))
	expectDurable(t, disk, Entry{MarkKnown: true, Mark: 5, StartEpoch: -1})
}

func TestShutdownIsCleanAlthoughItRewritesTheJournal(t *testing.T) {
	// With some of these limits, the last record or the sync in Close causes the rewrite.
	for limit := range int64(300) {
		disk := newDisk(t)
		j := open(t, disk, Options{RewriteBytes: limit})
		j.SetMark(shard(1), Mark{End: 5})
		testutil.Must(t, errors.Join(j.MarkCleanShutdown(), j.Close()))
		if !open(t, disk, Options{}).ConsumeCleanShutdown() {
			t.Fatalf("RewriteBytes %d: a clean shutdown was reported as a crash", limit)
		}
		if open(t, disk, Options{}).ConsumeCleanShutdown() {
			t.Fatalf("RewriteBytes %d: a crash after a clean shutdown was reported as clean", limit)
		}
	}
}

// If a process is killed before it has synced the directory, the next one sees a file name that a power loss can undo.
func TestUpdatesAreDurableAfterAProcessWasKilledDuringCreation(t *testing.T) {
	disk := newDisk(t)
	killed := killAfterRename(t, disk, func() { open(t, disk, Options{}) })
	testutil.Must(t, open(t, killed, Options{}).SetCommit(shard(1), 5))
	expectDurable(t, killed, Entry{MarkKnown: true, Commit: 5, StartEpoch: -1})
}

func TestOpenKeepsTheOldFileUntilTheNewOneIsDurable(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{RewriteBytes: 1})
	killed := killAfterRename(t, disk, func() { testutil.Must(t, j.SetCommit(shard(1), 5)) })
	want := Entry{MarkKnown: true, Commit: 5, StartEpoch: -1}
	killed.SetHook(func(vfstest.Op) { expectDurable(t, killed, want) })
	expectEntry(t, open(t, killed, Options{}).Get(shard(1)), want)
}

// killAfterRename returns the state of disk if the process had been killed right after run has renamed a file.
func killAfterRename(t *testing.T, disk *vfstest.Mem, run func()) (killed *vfstest.Mem) {
	t.Helper()
	disk.SetHook(func(op vfstest.Op) {
		if op.Kind == vfstest.OpRename {
			killed = disk.ProcessKillImage()
		}
	})
	run()
	if killed == nil {
		t.Fatal("no file was renamed")
	}
	return killed
}

func TestFailedOpenClosesItsFile(t *testing.T) {
	files := &openFiles{}
	secondDirSync := failFirst(vfstest.OpSyncDir, syscall.EIO) // the first is that of the parent
	secondDirSync.Nth = 2
	_, err := Open(vfstest.NewFault(newDisk(t), files.rule(), secondDirSync), dir, Options{})
	if !errors.Is(err, syscall.EIO) || *files != (openFiles{opened: 1, closed: 1}) {
		t.Errorf("got %v with files %+v, want EIO and one closed file", err, *files)
	}
}

// openFiles counts the calls that open and close files.
type openFiles struct{ opened, closed int }

// rule returns a rule that counts calls and fails none.
func (f *openFiles) rule() vfstest.Rule {
	return vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
		switch op.Kind {
		case vfstest.OpOpen:
			f.opened++
		case vfstest.OpClose:
			f.closed++
		default:
		}
		return false
	}}
}
