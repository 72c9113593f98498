package log

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// testReplica is a copy of the test log. l is nil unless it is open.
type testReplica struct {
	*env
	l      *Log
	reader IntactReader
}

func newTestReplica(t *testing.T, disk *vfstest.Mem) *testReplica {
	return &testReplica{env: newEnv(t, copyDisk(t, disk), withShared(func(s *Shared) { s.Init() }))}
}

func (p *testReplica) options() Options {
	return Options{Shared: p.shared, Dir: testDir, Shard: testShard, Config: p.config}
}

func (p *testReplica) flip(file string, pos int) {
	b := readFile(p.t, p.fs, file)
	b[pos] ^= 1 << (pos % 8)
	overwriteFile(p.t, p.fs, file, b)
}

func noPace(int) error { return nil }

var errNoCopy = errors.New("no source has the batch")

// repairFrom opens and scrubs the log, and repairs it until it is clean. If a result is rejected, it prefers the peers.
func (p *testReplica) repairFrom(peers ...*testReplica) (err error) {
	for attempt := range 10 {
		if p.l == nil {
			p.l, _ = p.tryOpen()
		}
		if p.l != nil {
			if err := p.l.Scrub(noPace); err != nil || !p.l.Damaged() {
				return err
			}
		}
		r, planErr := NextRepair(p.options(), p.l, ids.NoOffset)
		if r == nil {
			return fmt.Errorf("attempt %d has no plan: %w", attempt, planErr)
		}
		if err = p.runRepair(r, peers, err != nil); err != nil {
			r.Abort()
		}
	}
	return errors.Join(err, errors.New("the log is still damaged"))
}

func (p *testReplica) runRepair(r *SegmentRepair, peers []*testReplica, peersFirst bool) (err error) {
	for !r.Complete() {
		progressed := false
		if !peersFirst {
			progressed, err = r.CopyLocal()
		}
		for _, peer := range peers {
			if !progressed && err == nil {
				t, _ := peer.reader.Read(peer.options(), peer.l, r.Next(), 300)
				progressed, _, err = r.Add(&t, peer.journal.Get(testShard).Commit, false)
			}
		}
		if !progressed && err == nil {
			progressed, err = r.CopyLocal()
		}
		if err != nil || !progressed {
			return errors.Join(err, errNoCopy)
		}
	}
	return r.Finish()
}

// wantRepaired checks the records before and after a restart.
func (p *testReplica) wantRepaired(want [][]byte, peers ...*testReplica) {
	p.t.Helper()
	if err := p.repairFrom(peers...); err != nil {
		p.t.Fatal(err)
	}
	read := func(l *Log) [][]byte { return withoutFillers(mustReadAll(p.t, l, 0)) }
	wantBatches(p.t, read(p.l), want)
	p.env, p.l = p.restart(p.l, true, withShared(func(s *Shared) { s.VerifyAllOnOpen = true }))
	wantBatches(p.t, read(p.l), want)
}

func withoutFillers(batches [][]byte) [][]byte {
	return slices.DeleteFunc(slices.Clone(batches), func(b []byte) bool {
		h, _ := recordbatch.ParseHeader(b)
		return h.RecordCount == 0 && h.MaxTimestamp < 0
	})
}

func TestAnyFlippedBitIsRepairedFromAPeer(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, compact := range []bool{false, true} {
		disk, want := multiSegmentLog(t, compact)
		peer := newTestReplica(t, disk)
		for _, file := range segmentFiles(t, disk) {
			for pos := 0; pos < len(readFile(t, disk, file)); pos += shortOr(13, 3) {
				for _, open := range []bool{false, true} {
					t.Run(fmt.Sprint(compact, file[len(file)-7:], pos, open), func(t *testing.T) {
						p := newTestReplica(t, disk)
						if open {
							p.l = p.open()
						}
						p.flip(file, pos)
						p.wantRepaired(want, peer)
					})
				}
			}
		}
	}
}

func TestReplicasWithDifferentDamageRepairEachOther(t *testing.T) {
	disk, want := multiSegmentLog(t, false)
	for _, file := range segmentFiles(t, disk) {
		data := readFile(t, disk, file)
		var starts []int
		for _, b := range want {
			if at := bytes.Index(data, b); at >= 0 {
				starts = append(starts, at)
			}
		}
		for _, field := range []int{7, 11, 15, 16, 70} { // base offset, length, epoch, magic, records
			t.Run(fmt.Sprint(file[len(file)-7:], field), func(t *testing.T) {
				a, b := newTestReplica(t, disk), newTestReplica(t, disk)
				a.flip(file, starts[0]+field)
				b.flip(file, starts[len(starts)-1]+field)
				a.wantRepaired(want, b)
				b.wantRepaired(want, a)
			})
		}
	}
}

func TestReplicasWithDamageInOneCompactedBlockRepairEachOther(t *testing.T) {
	source := &testReplica{env: newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) {
		c.SegmentBytes, c.IndexIntervalBytes, c.Compact = 1000, 4096, true
	}))}
	l := source.open()
	for _, key := range "axxxbxxxcxxxxxxx" { // compaction leaves gaps between a, b and c
		mustAppend(t, l, batchSpec{key: string(key)})
	}
	l.SetFloor(l.Bounds().End)
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Maintain(t.Context()); err != nil {
		t.Fatal(err)
	}
	want := mustReadAll(t, l, 0)
	source.env, _ = source.restart(l, true)
	file, size := segmentFiles(t, source.fs)[0], len(want[0])
	fields := []int{7, 11, 15, 16, 20, 26, size - 1} // base offset, length, epoch, magic, CRC, last offset, records
	for _, first := range fields {
		for _, second := range fields {
			t.Run(fmt.Sprint(first, second), func(t *testing.T) {
				a, b := newTestReplica(t, source.fs.(*vfstest.Mem)), newTestReplica(t, source.fs.(*vfstest.Mem))
				a.flip(file, segmentHeaderBytes+size+first)
				b.flip(file, segmentHeaderBytes+second)
				a.wantRepaired(want, b)
				b.wantRepaired(want, a)
			})
		}
	}
}

func TestSetAsideCopyRepairsALessCompactedReplica(t *testing.T) {
	plain, _ := multiSegmentLog(t, false)
	compacted, _ := multiSegmentLog(t, true)
	p, peer := newTestReplica(t, plain), newTestReplica(t, compacted)
	if err := errors.Join(SetAside(peer.options()), peer.journal.Drop(testShard)); err != nil {
		t.Fatal(err)
	}
	p.l = p.open()
	p.flip(segmentFiles(t, p.fs)[0], segmentHeaderBytes+30)
	if err := p.repairFrom(peer); err != nil {
		t.Error(err)
	}
}

func TestTruncatedAndMissingSegmentsAreRepaired(t *testing.T) {
	for _, compact := range []bool{false, true} {
		disk, want := multiSegmentLog(t, compact)
		files := segmentFiles(t, disk)
		for i, file := range files {
			data := readFile(t, disk, file)
			for _, size := range []int{-2, -1, 0, segmentHeaderBytes, len(data) / 2, len(data) - 1} {
				for _, open := range []bool{false, true} {
					if size < 0 && i == 0 && !open {
						continue // the log opens with a higher start offset; see checkStart
					}
					t.Run(fmt.Sprint(compact, i, size, open), func(t *testing.T) {
						p, peer := newTestReplica(t, disk), newTestReplica(t, disk)
						peer.l = peer.open()
						if open {
							p.l = p.open()
						}
						if size == -2 {
							p.fs.Remove(file[:len(file)-len(segmentSuffix)] + indexSuffix)
							p.journal.RaiseCommit(testShard, peer.l.Bounds().End)
							peer.l.SetCommit(peer.l.Bounds().End)
						}
						if size < 0 {
							p.fs.Remove(file)
						} else {
							overwriteFile(t, p.fs, file, data[:size])
						}
						p.wantRepaired(want, peer)
					})
				}
			}
		}
	}
}

func TestRepairDropsADeletedBatchWithACorruptEpoch(t *testing.T) {
	disk, want := multiSegmentLog(t, false)
	p := newTestReplica(t, disk)
	p.l = p.open()
	start := p.l.view.Load().segments[1].base
	p.flip(segmentFiles(t, p.fs)[0], segmentHeaderBytes+12)
	if err := errors.Join(p.l.Scrub(noPace), p.l.AdvanceStart(start)); err != nil {
		t.Fatal(err)
	}
	if err := p.repairFrom(); err != nil {
		t.Fatal(err)
	}
	_, l := p.restart(p.l, true, withShared(func(s *Shared) { s.VerifyAllOnOpen = true }))
	got := mustReadAll(t, l, start)
	wantBatches(t, got, want[len(want)-len(got):])
}

func TestRepairCompletesIfOnlyTheChecksumRevealsACorruptEpoch(t *testing.T) {
	// The second batch has the offsets 1 and 2. It is deleted in part, in full, or with its whole segment.
	for _, start := range []ids.Offset{2, 3, 4} {
		t.Run(fmt.Sprint("start=", start), func(t *testing.T) {
			source := newEnv(t, vfstest.NewMem())
			l := source.open()
			for _, spec := range []batchSpec{{epoch: 2}, {epoch: 5, records: 2}, {epoch: 5}} {
				mustAppend(t, l, spec)
			}
			rollAndSeal(t, l)
			mustAppend(t, l, batchSpec{epoch: 5})
			want := mustReadAll(t, l, 0)
			if err := errors.Join(l.AdvanceStart(start), l.Close(true), source.journal.Close()); err != nil {
				t.Fatal(err)
			}
			p, peer := newTestReplica(t, source.fs.(*vfstest.Mem)), newTestReplica(t, source.fs.(*vfstest.Mem))
			p.l = p.open()
			file := segmentFiles(t, p.fs)[0]
			data := readFile(t, p.fs, file)
			data[segmentHeaderBytes+len(want[0])+15] = 4 // still between the epochs of its neighbors
			overwriteFile(t, p.fs, file, data)
			var peers []*testReplica
			if start == 2 {
				peers = append(peers, peer)
			}
			if err := p.repairFrom(peers...); err != nil {
				t.Fatal(err)
			}
			_, l = p.restart(p.l, true, withShared(func(s *Shared) { s.VerifyAllOnOpen = true }))
			wantBatches(t, mustReadAll(t, l, start), want[start-1:])
		})
	}
}

func TestRepairedSegmentSurvivesACrashBeforeTheMarkIsWritten(t *testing.T) {
	p := &testReplica{env: newEnv(t, vfstest.NewMem())}
	p.l = p.open()
	want := appendMany(t, p.l, 3)
	second, _ := recordbatch.ParseHeader(want[1])
	start := ids.Offset(second.BaseOffset)
	if err := errors.Join(p.l.Sync(), p.l.AdvanceStart(start), p.journal.WriteMarks()); err != nil {
		t.Fatal(err)
	}
	want = append(want, appendMany(t, p.l, 1)...)
	p.flip(segmentFiles(t, p.fs)[0], segmentHeaderBytes+30) // the repair replaces this deleted batch with an empty one
	if err := p.repairFrom(); err != nil {
		t.Fatal(err)
	}
	l := newEnv(t, p.fs.(*vfstest.Mem).ProcessKillImage()).open()
	wantBatches(t, mustReadAll(t, l, l.Bounds().Start), want[1:])
}

func TestRepairWithoutADeletedMarkerDoesNotReopenItsTransaction(t *testing.T) {
	p := &testReplica{env: newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentAge = math.MaxInt64 }))}
	l := p.open()
	beginTransaction(t, l, 1, "k", "v")
	endTransaction(t, l, 1, true)
	rollAndSeal(t, l)
	mustAppend(t, l, batchSpec{})
	l.SetCommit(l.Bounds().End)
	if err := errors.Join(l.Close(true), p.journal.WriteMarks()); err != nil {
		t.Fatal(err)
	}
	file := segmentFiles(t, p.fs)[0]
	data := readFile(t, p.fs, file)
	overwriteFile(t, p.fs, file, data[:len(data)-1])
	r, err := NextRepair(p.options(), nil, ids.NoOffset)
	if err == nil {
		err = errors.Join(r.SetDeleted(2), r.Finish())
	}
	if err != nil {
		t.Fatal(err)
	}
	p.shared.VerifyAllOnOpen = true
	if open := p.open().OpenTransactions(); len(open) > 0 {
		t.Errorf("got the open transactions %+v", open)
	}
}

func TestRepairRejectsAnotherHistory(t *testing.T) {
	write := func(epoch ids.LeaderEpoch, value string) *testReplica {
		p := &testReplica{env: newEnv(t, vfstest.NewMem())}
		l := p.open()
		mustAppend(t, l, batchSpec{value: "shared"})
		mustAppend(t, l, batchSpec{value: value, epoch: epoch})
		p.env, p.l = p.restart(l, true)
		return p
	}
	for _, open := range []bool{true, false} {
		p, peer := write(1, "ours"), write(2, "theirs")
		if !open {
			p.l.Close(true)
			p.l = nil
		}
		file := segmentFiles(t, p.fs)[0]
		p.flip(file, len(readFile(t, p.fs, file))-1)
		if err := p.repairFrom(peer); err == nil {
			t.Errorf("open=%t: the repair took an uncommitted batch of another leader", open)
		}
	}
}

func TestRepairDoesNotResurrectADeletedKey(t *testing.T) {
	write := func() *testReplica {
		p := &testReplica{env: newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) {
			c.SegmentBytes, c.Compact, c.DeleteRetention, c.MinCleanableRatio = 100, true, time.Second, 0.001
		}))}
		p.l = p.open()
		for _, spec := range []batchSpec{{key: "k"}, {key: "k", tombstone: true}, {key: "a"}, {key: "b"}} {
			mustAppend(t, p.l, spec)
		}
		return p
	}
	p, purged := write(), write()
	for range 3 {
		mustAppend(t, purged.l, batchSpec{key: "c"})
		purged.l.SetFloor(purged.l.Bounds().End)
		purged.now = purged.now.Add(time.Hour)
		if err := purged.l.Sync(); err != nil {
			t.Fatal(err)
		}
		purged.l.Maintain(t.Context())
	}
	if err := p.l.Sync(); err != nil || purged.l.PurgedEnd() != 2 {
		t.Fatalf("purged end %d, error %v", purged.l.PurgedEnd(), err)
	}
	p.flip(segmentFiles(t, p.fs)[1], segmentHeaderBytes+40)
	if err := p.repairFrom(purged); !errors.Is(err, ErrMismatch) {
		t.Errorf("replacing a tombstone with a gap while its value remains: got %v, want ErrMismatch", err)
	}
}

func TestRepairFromAReplicaWithOtherSegments(t *testing.T) {
	plain, all := multiSegmentLog(t, false)
	compacted, kept := multiSegmentLog(t, true)
	for i, disks := range [][2]*vfstest.Mem{{plain, compacted}, {compacted, plain}} {
		p, peer := newTestReplica(t, disks[0]), newTestReplica(t, disks[1])
		p.l, peer.l = p.open(), peer.open()
		p.flip(segmentFiles(t, p.fs)[0], segmentHeaderBytes+30)
		if err := p.repairFrom(peer); err != nil {
			t.Fatal(i, err)
		}
		_, l := p.restart(p.l, true, withShared(func(s *Shared) { s.VerifyAllOnOpen = true }))
		got := withoutFillers(mustReadAll(t, l, 0))
		for _, b := range kept {
			if h, _ := recordbatch.ParseHeader(b); h.RecordCount > 0 &&
				!slices.ContainsFunc(got, func(g []byte) bool { return bytes.Equal(g[:8], b[:8]) }) {
				t.Errorf("direction %d: the batch at %d is missing", i, h.BaseOffset)
			}
		}
		if len(got) > len(all) {
			t.Errorf("direction %d: %d batches, want at most %d", i, len(got), len(all))
		}
	}
}

func TestDamageIsRetriableUntilItIsKnownToBeLost(t *testing.T) {
	disk, _ := multiSegmentLog(t, false)
	p := newTestReplica(t, disk)
	opts := p.options()
	opts.Replicated = func() bool { return true }
	l, err := Open(opts)
	if err != nil {
		t.Fatal(err)
	}
	p.flip(segmentFiles(t, p.fs)[0], segmentHeaderBytes+30)
	if _, err := readAll(l, 0, 1000); errcode.Of(err) != errcode.StorageFailed {
		t.Errorf("before the repair: got %v, want a retriable error", err)
	}
	r, err := NextRepair(opts, l, ids.NoOffset)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.SetLost(); err != nil {
		t.Fatal(err)
	}
	if _, err := readAll(l, 0, 1000); errcode.Of(err) != errcode.CorruptBatch {
		t.Errorf("without a good copy: got %v, want CorruptBatch", err)
	}
}

func TestScrubRebuildsADamagedIndex(t *testing.T) {
	disk, _ := multiSegmentLog(t, false)
	p, name := newTestReplica(t, disk), offsetName(testDir, 0, indexSuffix)
	p.l = p.open()
	p.flip(name, len(readFile(t, disk, name))-1)
	if err := p.l.Scrub(noPace); err != nil || p.l.Damaged() {
		t.Fatalf("damaged: %t, error %v", p.l.Damaged(), err)
	}
	if !bytes.Equal(readFile(t, p.fs, name), readFile(t, disk, name)) {
		t.Error("the index is still damaged")
	}
}
