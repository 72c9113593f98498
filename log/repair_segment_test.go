package log

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/journal"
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

// placed returns the batch as a log stores it at base.
func placed(t *testing.T, spec batchSpec, base ids.Offset) []byte {
	b, _ := spec.build(t)
	binary.BigEndian.PutUint64(b, uint64(base))
	recordbatch.SetLeaderEpoch(b, int32(spec.epoch))
	return b
}

// storedCopy returns the batch of a storedLog that starts at base.
func storedCopy(t *testing.T, base ids.Offset) []byte { return placed(t, storedBatch(base), base) }

// offer returns the response of a replica that has the given batches.
func offer(from, end, compactedEnd ids.Offset, batches ...[]byte) *Transfer {
	return &Transfer{From: from, End: end, CompactedEnd: compactedEnd, Chunks: []Chunk{{Data: slices.Concat(batches...)}}}
}

// beginRepair starts the repair of the first damaged segment, and copies the local batches up to the damage.
func (p *testReplica) beginRepair() *SegmentRepair {
	p.t.Helper()
	if p.l != nil {
		testutil.Must(p.t, p.l.Scrub(noPace))
	}
	r, err := NextRepair(p.options(), p.l, ids.NoOffset)
	if r == nil {
		p.t.Fatalf("no repair is planned: %v", err)
	}
	for copied := true; copied && !r.Complete(); {
		copied, err = r.CopyLocal()
		testutil.Must(p.t, err)
	}
	return r
}

func mustAdd(t *testing.T, r *SegmentRepair, transfer *Transfer, commit ids.Offset) {
	t.Helper()
	if added, _, err := r.Add(transfer, commit, true); !added || err != nil {
		t.Fatalf("the copy of offset %d was not used: %v", transfer.From, err)
	}
}

// wantLayout opens the log on disk with full verification, and checks its batches.
func wantLayout(t *testing.T, disk vfs.FS, want string) *Log {
	t.Helper()
	l := newEnv(t, disk, withShared(func(s *Shared) { s.VerifyAllOnOpen = true })).open()
	if got := layout(mustReadAll(t, l, l.Bounds().Start)); got != want {
		t.Errorf("the log has the batches %q, want %q", got, want)
	}
	return l
}

// powerLosses returns several states in which a power loss may leave disk.
func powerLosses(disk *vfstest.Mem) (images []*vfstest.Mem) {
	for seed := range uint64(12) {
		images = append(images, disk.CrashImage(rand.New(rand.NewPCG(seed, 1))))
	}
	return images
}

const storedLayout = "0-2 2-4 4-6 6-8 8-10 10-12"

func TestSegmentRepairTakesOnlyBatchesThatFit(t *testing.T) {
	original, following, gap := storedCopy(t, 4), storedCopy(t, 6), recordbatch.Empty(4, 2, 2)
	corrupt := func(b []byte) []byte { b = slices.Clone(b); b[len(b)-1] ^= 1; return b }
	other := func(base ids.Offset, records int, epoch ids.LeaderEpoch) []byte {
		return placed(t, batchSpec{records: records, epoch: epoch}, base)
	}
	for _, tc := range []struct {
		name                       string
		offer                      *Transfer
		acceptLoss, compact, lossy bool
		want                       string // the repaired segment, if the offer is used
	}{
		{name: "original", offer: offer(4, 6, 0, original), want: "4-6 6-8"},
		{
			name: "more than is damaged", want: "4-6 6-8",
			offer: offer(4, 8, 8, original, recordbatch.Empty(6, 2, 2)),
		},
		{name: "after a corrupt batch", offer: offer(4, 6, 8, corrupt(storedCopy(t, 2)), original), want: "4-6 6-8"},
		{name: "nothing", offer: offer(4, 4, 0)},
		{name: "corrupt", offer: offer(4, 6, 0, corrupt(original))},
		{name: "corrupt in a compacted segment", offer: offer(4, 8, 8, corrupt(original), following)},
		{name: "later epoch", offer: offer(4, 6, 0, other(4, 2, 3))},
		{name: "earlier epoch", offer: offer(4, 6, 0, other(4, 2, 1))},
		{name: "starts earlier", offer: offer(4, 6, 0, other(3, 3, 2))},
		{name: "ends after the segment", offer: offer(4, 9, 0, other(4, 5, 2))},
		{name: "unexplained gap", offer: offer(4, 8, 0, following)},
		{name: "unexplained gap without batches", offer: offer(4, 6, 0)},
		{name: "gap at a later offset", offer: offer(6, 8, 8)},
		{name: "compacted gap", offer: offer(4, 8, 6, following), want: "(4-6) 6-8"},
		{name: "compacted gap without batches", offer: offer(4, 6, 6), want: "(4-6) 6-8"},
		{name: "compacted gap past the segment", offer: offer(4, 12, 12, storedCopy(t, 10)), want: "(4-8)"},
		{name: "compacted gap up to the next segment", offer: offer(4, 12, 12, recordbatch.Empty(8, 4, 3)), want: "(4-8)"},
		{name: "compacted empty batch", offer: offer(4, 6, 6, gap), want: "(4-6) 6-8"},
		{name: "empty batch that starts earlier", offer: offer(4, 6, 6, recordbatch.Empty(2, 4, 2)), want: "(4-6) 6-8"},
		{name: "empty batch that ends later", offer: offer(4, 10, 10, recordbatch.Empty(4, 6, 2)), want: "(4-8)"},
		{name: "empty batch that ends earlier", offer: offer(4, 4, 0, recordbatch.Empty(2, 2, 2)), acceptLoss: true},
		{
			name: "accepted loss that starts earlier", offer: offer(4, 6, 0, recordbatch.Empty(2, 4, 2)),
			acceptLoss: true, want: "(4-6) 6-8",
		},
		{name: "loss", offer: offer(4, 6, 0, gap), lossy: true},
		{name: "accepted loss", offer: offer(4, 6, 0, gap), acceptLoss: true, want: "(4-6) 6-8"},
		{name: "filler in a compacted topic", offer: offer(4, 6, 0, gap), compact: true, want: "(4-6) 6-8"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newStoredLog(t, 12)
			p := replicaOn(t, d.Mem, false)
			p.config.Compact = tc.compact
			p.l = p.open()
			d.damageBatch(4, firstBatchPos)
			r := p.beginRepair()
			added, lossy, err := r.Add(tc.offer, 0, tc.acceptLoss)
			if err != nil || added != (tc.want != "") || lossy != tc.lossy {
				t.Fatalf("added=%t, lossy=%t, error %v; want lossy=%t and the batches %q", added, lossy, err, tc.lossy, tc.want)
			}
			if !added {
				mustAdd(t, r, offer(4, 6, 0, original), 0)
			}
			testutil.Must(t, r.Finish())
			wantLayout(t, copyDisk(t, d.Mem), "0-2 2-4 "+cmp.Or(tc.want, "4-6 6-8")+" 8-10 10-12")
		})
	}
}

func TestSegmentRepairRequiresProofOfTheSameHistory(t *testing.T) {
	for _, tc := range []struct {
		name               string
		base               ids.Offset
		noIndex, different bool
		open               bool
		commit, peerCommit ids.Offset
		want               error
	}{
		{name: "checksum in the index", base: 4},
		{name: "other checksum than the index", base: 4, different: true, commit: 12, peerCommit: 12, want: ErrMismatch},
		{name: "checksum of an open log", base: 8, open: true},
		{name: "other checksum than an open log", base: 8, open: true, different: true, want: ErrMismatch},
		{name: "checksum in the mark", base: 8},
		{name: "other checksum than the mark", base: 8, different: true, commit: 12, peerCommit: 12, want: ErrMismatch},
		{name: "committed after a committed prefix", base: 4, noIndex: true, commit: 4, peerCommit: 8},
		{name: "uncommitted prefix", base: 4, noIndex: true, commit: 2, peerCommit: 8, want: ErrMismatch},
		{name: "uncommitted copy", base: 4, noIndex: true, commit: 4, peerCommit: 6, want: ErrMismatch},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newStoredLog(t, 12)
			p := replicaOn(t, d.Mem, tc.open)
			d.resize(tc.base, firstBatchPos+10)
			if tc.noIndex {
				d.remove(indexSuffix, tc.base)
			}
			testutil.Must(t, p.journal.SetCommit(testShard, tc.commit))
			r := p.beginRepair()
			if got := r.Committed(); got != (tc.commit > tc.base) {
				t.Errorf("offset %d counts as committed=%t with the commit offset %d", tc.base, got, tc.commit)
			}
			last := storedBatch(tc.base + 2)
			if tc.different {
				last.key = "x"
			}
			mustAdd(t, r, offer(tc.base, tc.base+2, 0, storedCopy(t, tc.base)), tc.peerCommit)
			mustAdd(t, r, offer(tc.base+2, tc.base+4, 0, placed(t, last, tc.base+2)), tc.peerCommit)
			if err := r.Finish(); !errors.Is(err, tc.want) {
				t.Fatalf("got %v, want %v: only the original records may replace the lost ones", err, tc.want)
			}
			if tc.want == nil {
				wantLayout(t, copyDisk(t, d.Mem), storedLayout)
				return
			}
			r.Abort()
			if len(d.read(tc.base)) != firstBatchPos+10 || d.exists(tc.base, repairSuffix) {
				t.Error("the rejected repair has changed the segment, or left its file")
			}
		})
	}
}

func TestSegmentRepairOfAClosedLogRequestsOnlyTheLostRecords(t *testing.T) {
	lose := func(bases ...ids.Offset) func(storedLog) {
		return func(d storedLog) {
			for _, base := range bases {
				d.remove(segmentSuffix, base)
				_ = d.Remove(offsetName(testDir, base, indexSuffix))
			}
		}
	}
	cut := func(base ids.Offset, size int) func(storedLog) { return func(d storedLog) { d.resize(base, size) } }
	first := func(base ids.Offset) func(storedLog) { return func(d storedLog) { d.damageBatch(base, firstBatchPos) } }
	header := func(base ids.Offset) func(storedLog) { return func(d storedLog) { d.flip(base, segmentSuffix, 20) } }
	noIndex := func(base ids.Offset) func(storedLog) { return func(d storedLog) { d.remove(indexSuffix, base) } }
	markAt := func(end, segment ids.Offset) func(storedLog) {
		return func(d storedLog) { d.setMark(journal.Mark{End: end, Segment: segment, Bytes: segmentHeaderBytes}) }
	}
	type damage = []func(storedLog)
	for _, tc := range []struct {
		name   string
		mark   ids.Offset
		damage damage
		// For each repair, the segment and the offsets that it requests.
		want string
		end  ids.Offset
	}{
		{"intact", 12, nil, "", 12},
		{"cut", 12, damage{cut(4, secondBatchPos)}, "4:6", 12},
		{"cut without an index", 12, damage{cut(4, secondBatchPos), noIndex(4)}, "4:6", 12},
		{"cut without a mark", lostMark, damage{cut(4, secondBatchPos)}, "4:6", 12},
		{"header", 12, damage{header(4)}, "4:", 12},
		{"header of the last segment", 12, damage{header(8)}, "8:", 12},
		{"header of the first segment", 12, damage{header(0), noIndex(0)}, "0:", 12},
		{"header before a missing segment", 12, damage{header(0), lose(4)}, "0: 4:4,6", 12},
		{"cut before a missing segment", 12, damage{cut(0, secondBatchPos), lose(4)}, "0:2 4:4,6", 12},
		{"first segment without a mark", lostMark, damage{cut(0, secondBatchPos)}, "0:2", 12},
		{"mark of a truncation", 12, damage{markAt(12, 8), cut(8, secondBatchPos)}, "8:10", 12},
		{"verified before the last", 12, damage{first(4)}, "4:4", 12},
		{"verified before a lost empty segment", 8, damage{markAt(8, 8), first(4), lose(8)}, "4:4", 8},
		{"missing", 12, damage{lose(4)}, "4:4,6", 12},
		{"missing without a mark", lostMark, damage{lose(4)}, "4:4,6", 12},
		{"missing after a segment without an index", 12, damage{lose(4), noIndex(0)}, "0:4,6", 12},
		{"missing last", 12, damage{lose(8)}, "8:8,10", 12},
		{"blank last", 12, damage{cut(8, 0)}, "8:8,10", 12},
		{"cut before a blank last", 12, damage{cut(4, secondBatchPos), cut(8, 0)}, "4:6 8:8,10", 12},
		{"cut before a missing last", 12, damage{cut(4, secondBatchPos), lose(8)}, "4:6 8:8,10", 12},
		{"missing with unsynced records", 10, damage{lose(8)}, "8:8", 10},
		{"intact unsynced records", 10, damage{first(8)}, "8:8", 12},
		{"torn unsynced records", 10, damage{first(8), cut(8, secondBatchPos+100)}, "8:8", 10},
		{"sealed after the mark", 6, damage{first(4)}, "4:4", 12},
		{"rolled after the mark", 6, damage{first(4), noIndex(4)}, "4:4", 12},
		{"rolled at the mark", 8, damage{cut(4, secondBatchPos), noIndex(4)}, "4:6", 12},
		{"rolled and torn after the mark", 6, damage{cut(4, firstBatchPos), noIndex(4)}, "4:4", 6},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newStoredLog(t, tc.mark)
			for _, apply := range tc.damage {
				apply(d)
			}
			p := replicaOn(t, d.Mem, false)
			testutil.Must(t, p.journal.SetCommit(testShard, tc.end))
			p.shared.VerifyAllOnOpen = strings.HasPrefix(tc.name, "verified")
			var repairs []string
			for range 3 {
				r, err := NextRepair(p.options(), nil, ids.NoOffset)
				if testutil.Must(t, err); r == nil {
					break
				}
				var requests []string
				for !r.Complete() {
					copied, err := r.CopyLocal()
					if testutil.Must(t, err); !copied {
						requests = append(requests, fmt.Sprint(r.Next()))
						mustAdd(t, r, offer(r.Next(), r.Next()+2, 0, storedCopy(t, r.Next())), 12)
					}
				}
				before := p.journal.Get(testShard)
				testutil.Must(t, r.Finish())
				after := p.journal.Get(testShard)
				if before.MarkKnown && before.MarkSegment == r.Base() {
					before.MarkBytes, before.MarkHeaders = after.MarkBytes, after.MarkHeaders
				}
				if after != before {
					t.Errorf("the journal changed from %+v to %+v, so recovery may miss or invent damage", before, after)
				}
				repairs = append(repairs, fmt.Sprintf("%d:%s", r.Base(), strings.Join(requests, ",")))
			}
			if got := strings.Join(repairs, " "); got != tc.want {
				t.Errorf("repaired %q, want %q", got, tc.want)
			}
			for _, disk := range powerLosses(d.Mem) {
				wantLayout(t, disk, strings.Join(strings.Fields(storedLayout)[:tc.end/2], " "))
			}
		})
	}
}

func TestSegmentRepairIsRejectedIfTheLostOffsetsAreUnknown(t *testing.T) {
	for name, prepare := range map[string]func() *testReplica{
		"no files": func() *testReplica {
			d := newStoredLog(t, 12)
			d.remove(segmentSuffix, 0, 4, 8)
			return replicaOn(t, d.Mem, false)
		},
		"last segment without a mark": func() *testReplica {
			d := newStoredLog(t, lostMark)
			d.damageBatch(8, firstBatchPos)
			return replicaOn(t, d.Mem, false)
		},
		"oldest segment": func() *testReplica {
			d := newStoredLog(t, 12)
			d.remove(segmentSuffix, 0)
			e := newEnv(t, d.Mem, withShared(func(s *Shared) { s.AfterCleanShutdown = true }))
			return &testReplica{env: e, l: e.open()}
		},
	} {
		p := prepare()
		if r, err := NextRepair(p.options(), p.l, ids.NoOffset); r != nil || !errors.Is(err, ErrNotRepairable) {
			t.Errorf("%s: got %v, want ErrNotRepairable, so that the replica is rebuilt", name, err)
		}
	}
}

func TestSegmentRepairsTakeTurnsAndResume(t *testing.T) {
	d := newStoredLog(t, 12)
	p := replicaOn(t, d.Mem, true)
	if r, err := NextRepair(p.options(), p.l, ids.NoOffset); r != nil || err != nil {
		t.Fatalf("an intact log has the repair %v and the error %v", r, err)
	}
	d.damageBatch(0, secondBatchPos)
	d.damageBatch(8, secondBatchPos)
	p.beginRepair()
	next := func(after, base, needs ids.Offset) *SegmentRepair {
		t.Helper()
		r, err := NextRepair(p.options(), p.l, after)
		testutil.Must(t, err)
		if r.Base() != base || r.Next() != needs {
			t.Fatalf("after segment %d comes offset %d of segment %d, want %d of %d", after, r.Next(), r.Base(), needs, base)
		}
		return r
	}
	next(0, 8, 8) // a segment that no replica can repair must not block the others
	next(8, 0, 2).Abort()
	next(8, 0, 0)
}

func TestSegmentRepairEndsWhenATruncationRemovesTheDamage(t *testing.T) {
	d := newStoredLog(t, 12)
	p := replicaOn(t, d.Mem, true)
	d.damageBatch(8, firstBatchPos)
	testutil.Must(t, errors.Join(p.l.Scrub(noPace), p.l.TruncateTo(8)))
	if r, err := NextRepair(p.options(), p.l, ids.NoOffset); r != nil || err != nil || p.l.Damaged() {
		t.Errorf("got the repair %v, the error %v and damaged=%t, want a healthy log", r, err, p.l.Damaged())
	}
}

func TestSegmentRepairDoesNotChangeALogThatHasMovedOn(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*Log) error
		want   string
	}{
		"truncated": {func(l *Log) error { return l.TruncateTo(4) }, "0-2 2-4"},
		"reset":     {func(l *Log) error { return l.Reset(StartStateAt(4, 1)) }, ""},
		"deleted": {func(l *Log) error {
			l.SetFloor(12)
			err := l.AdvanceStart(8)
			_, maintainErr := l.Maintain(t.Context())
			return errors.Join(err, maintainErr)
		}, "8-10 10-12"},
	} {
		for _, end := range []func(*SegmentRepair) error{(*SegmentRepair).Finish, (*SegmentRepair).SetLost} {
			t.Run(name, func(t *testing.T) {
				d := newStoredLog(t, 12)
				p := replicaOn(t, d.Mem, true)
				d.damageBatch(4, secondBatchPos)
				r := p.beginRepair()
				mustAdd(t, r, offer(6, 8, 0, storedCopy(t, 6)), 0)
				testutil.Must(t, tc.change(p.l))
				if err := end(r); !errors.Is(err, errSegmentReplaced) && !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("got %v, want the repair to be obsolete", err)
				}
				r.Abort()
				if name == "deleted" && d.exists(4, segmentSuffix) {
					t.Error("the deleted segment is back")
				}
				wantLayout(t, copyDisk(t, d.Mem), tc.want)
			})
		}
	}
}

func TestSegmentRepairKeepsTheRecordOfAFailedSync(t *testing.T) {
	for _, open := range []bool{false, true} {
		d := newStoredLog(t, 12)
		disk := vfstest.NewFault(d.Mem)
		p := replicaOn(t, disk, open)
		d.resize(8, secondBatchPos)
		r := p.beginRepair()
		mustAdd(t, r, offer(10, 12, 0, storedCopy(t, 10)), 0)
		var want error
		if open {
			mustAppend(t, p.l, storedBatch(12))
			disk.Add(vfstest.Rule{Match: isSegmentSync, Nth: 1, Err: syscall.EIO})
			_ = p.l.Sync()
			want = errSegmentReplaced
		} else {
			testutil.Must(t, p.journal.RecordSyncFailure(testShard))
		}
		if err := r.Finish(); !errors.Is(err, want) || !storedEntry(t, d.Mem).SyncFailed {
			t.Errorf("open=%t: got %v and %+v; the next start must rewrite the unsynced records",
				open, err, storedEntry(t, d.Mem))
		}
	}
}

func TestSegmentRepairStoresTheCopiesItHasWhenTheRestIsLost(t *testing.T) {
	for _, tc := range []struct {
		name            string
		open, noIndex   bool
		missing, stored bool
		offer           *Transfer
	}{
		{name: "open", open: true, offer: offer(4, 6, 0, storedCopy(t, 4)), stored: true},
		{name: "closed", offer: offer(4, 6, 0, storedCopy(t, 4)), stored: true},
		{name: "missing file", missing: true, offer: offer(4, 6, 0, storedCopy(t, 4)), stored: true},
		{name: "no copies", missing: true},
		{name: "unproven copy", noIndex: true, offer: offer(4, 6, 0, storedCopy(t, 4))},
		{name: "compacted copy", offer: offer(4, 6, 6, placed(t, batchSpec{records: 2, epoch: 2}, 4))},
		{name: "accepted loss", offer: offer(4, 6, 0, recordbatch.Empty(4, 2, 2))},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newStoredLog(t, 12)
			disk := vfstest.NewFault(d.Mem)
			files := &countingFS{FS: disk}
			p := replicaOn(t, files, tc.open)
			d.damageBatch(4, firstBatchPos)
			d.resize(4, secondBatchPos+100)
			if tc.noIndex {
				d.remove(indexSuffix, 4)
			}
			damaged := d.read(4)
			if tc.missing {
				d.remove(segmentSuffix, 4)
			}
			r := p.beginRepair()
			if tc.offer != nil {
				mustAdd(t, r, tc.offer, 0)
			}
			before := files.open.Load()
			disk.Add(vfstest.Rule{Match: isSegmentWrite, Nth: 1, Err: syscall.ENOSPC})
			if err := r.SetLost(); errors.Is(err, syscall.ENOSPC) != tc.stored {
				t.Errorf("on a full disk: got %v", err)
			}
			testutil.Must(t, r.SetLost())
			if n := files.open.Load() - before; n != 0 {
				t.Errorf("%d files stay open", n)
			}
			if tc.stored {
				for _, image := range powerLosses(d.Mem) {
					replicaOn(t, image, false).wantSupplied(4, 1<<20, "4-6", 6)
				}
			} else if d.exists(4, segmentSuffix) && (tc.missing || !bytes.Equal(d.read(4), damaged)) {
				t.Error("the segment was overwritten with batches that may not be its own")
			}
		})
	}
}

func TestSegmentRepairSkipsOnlyCommittedRecordsThatTheLeaderHasDeleted(t *testing.T) {
	for _, tc := range []struct {
		name                      string
		open, noIndex             bool
		commit, leaderStart, want ids.Offset
	}{
		{name: "deleted", commit: 12, leaderStart: 6, want: 6},
		{name: "deleted beyond the segment", commit: 12, leaderStart: 10, want: 8},
		{name: "partly committed", commit: 6, leaderStart: 8, want: 6},
		{name: "uncommitted", commit: 4, leaderStart: 8},
		{name: "still needed", commit: 12, leaderStart: 4},
		{name: "unknown epochs", noIndex: true, commit: 12, leaderStart: 6},
		{name: "open log", open: true, commit: 12, leaderStart: 6},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newStoredLog(t, 12)
			p := replicaOn(t, d.Mem, tc.open)
			d.resize(4, firstBatchPos+10)
			if tc.noIndex {
				d.remove(indexSuffix, 4)
			}
			testutil.Must(t, p.journal.SetCommit(testShard, tc.commit))
			r := p.beginRepair()
			testutil.Must(t, r.SetDeleted(tc.leaderStart))
			if e := storedEntry(t, d.Mem); e.Start != tc.want || tc.want > 0 && e.StartEpoch != 2 {
				t.Fatalf("the log starts at %d after epoch %d, want %d", e.Start, e.StartEpoch, tc.want)
			}
			if tc.want == 6 {
				mustAdd(t, r, offer(6, 8, 0, storedCopy(t, 6)), 0)
				testutil.Must(t, r.Finish())
				wantLayout(t, d.Mem, "6-8 8-10 10-12")
			}
		})
	}
}

func TestSegmentRepairMixesReplicasOnlyIfNoDeletedKeyCanReturn(t *testing.T) {
	for _, tc := range []struct {
		name               string
		passes, peerPasses int
		damaged            ids.Offset
		want               error
		purgedEnd          ids.Offset
	}{
		{"the value remains", 0, 2, 1, ErrMismatch, 0},
		{"the value is gone", 1, 2, 1, nil, 2},
		{"the peer has the value of a purged tombstone", 2, 0, 0, ErrMismatch, 2},
		{"the peer has applied the tombstone", 2, 1, 0, nil, 2},
		{"records after the tombstone", 2, 0, 2, nil, 2},
		{"records after the peer's tombstone", 0, 2, 2, nil, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p, peer := purgedLog(t, tc.passes), purgedLog(t, tc.peerPasses)
			base, _ := lastNamedOffset(p.fs, testDir, segmentSuffix, tc.damaged)
			overwriteFile(t, p.fs, segmentPath(base), nil)
			if tc.passes == 2 && tc.damaged == 0 {
				testutil.Must(t, errors.Join(p.l.Close(true), p.fs.Remove(offsetName(testDir, base, indexSuffix))))
				testutil.Must(t, p.journal.SetCommit(testShard, 5))
				p.l = nil
			}
			r := p.beginRepair()
			for !r.Complete() {
				mustAdd(t, r, peer.supply(r.Next(), 1), 5)
			}
			if err := r.Finish(); !errors.Is(err, tc.want) {
				t.Fatalf("got %v, want %v", err, tc.want)
			}
			if got := p.journal.Get(testShard).PurgedEnd; got != tc.purgedEnd {
				t.Errorf("the purged end is %d, want %d: it decides which followers must be reset", got, tc.purgedEnd)
			}
		})
	}
}

func TestSegmentRepairOfACompactedSegmentLeavesSupersededCopiesToCompaction(t *testing.T) {
	for _, open := range []bool{false, true} {
		d := keyedLog(t, "aabbccd", 150, true)
		peer := replicaOn(t, keyedLog(t, "aabbccd", 4096, false).Mem, true)
		p := replicaOn(t, d.Mem, open)
		damaged := d.read(0)
		clear(damaged[batchPos(0):batchPos(2)]) // the first index block
		d.write(0, damaged)
		if !open {
			damaged = append(damaged, 0) // Open notices only a change of size
			d.write(0, damaged)
		}
		r := p.beginRepair()
		mustAdd(t, r, peer.supply(0, 1), 0)
		testutil.Must(t, r.SetLost())
		if !bytes.Equal(d.read(0), damaged) {
			t.Error("the compacted segment was overwritten with batches that it did not have")
		}
		testutil.Must(t, p.runRepair(r, []*testReplica{peer}, false))
		p = replicaOn(t, copyDisk(t, d.Mem), false)
		p.config.Compact = true
		l := p.open()
		p.syncAndMaintain(l)
		if got, want := layout(mustReadAll(t, l, 0)), "1-2 3-4 5-6 6-7 7-8"; got != want {
			t.Errorf("open=%t: after compaction the log has %q, want %q", open, got, want)
		}
	}
}

func TestSegmentRepairCanBeRepeatedAfterAnyFailedCall(t *testing.T) {
	intact := newStoredLog(t, 12)
	j := newEnv(t, intact.Mem).journal
	testutil.Must(t, errors.Join(j.SetCommit(testShard, 12), j.Close()))
	peer := newTestReplica(t, intact.Mem)
	for _, open := range []bool{false, true} {
		for n, fired := int64(1), true; fired; n++ {
			d := storedLog{copyDisk(t, intact.Mem), t}
			disk := vfstest.NewFault(d.Mem)
			files := &countingFS{FS: disk}
			p := replicaOn(t, files, open)
			d.resize(8, secondBatchPos+10)
			if open {
				testutil.Must(t, p.l.Scrub(noPace))
			}
			disk.Add(vfstest.Rule{Nth: n, Err: syscall.ENOSPC, Match: func(op vfstest.Op) bool {
				return strings.HasPrefix(op.Path, testDir) && (op.Kind.Mutates() || op.Kind == vfstest.OpReadDir)
			}})
			r, err := NextRepair(p.options(), p.l, ids.NoOffset)
			if r != nil {
				if err = p.runRepair(r, []*testReplica{peer}, false); err != nil {
					r.Abort()
				}
			}
			fired = len(disk.Fired()) > 0
			disk.Clear()
			if err != nil && !errors.Is(err, syscall.ENOSPC) || d.exists(8, repairSuffix) {
				t.Fatalf("open=%t, %v failed: got %v, want that error and no temporary file", open, disk.Fired(), err)
			}
			if err == nil {
				wantLayout(t, worstCaseCrash(d.Mem), storedLayout)
			}
			if open && p.l.isStopped() {
				testutil.Must(t, p.l.Close(false))
				p.l = nil
			}
			testutil.Must(t, p.repairFrom(peer))
			testutil.Must(t, p.l.Close(true))
			if n := files.open.Load(); n != 1 {
				t.Errorf("open=%t, %v failed: %d files are open, want only the journal", open, disk.Fired(), n)
			}
			wantLayout(t, copyDisk(t, d.Mem), storedLayout)
		}
	}
}

func TestSegmentRepairStoresCopiesBetweenIntactBatches(t *testing.T) {
	for _, readErr := range []error{nil, syscall.EIO, syscall.ENOMEM} {
		d := keyedLog(t, "abcdef", 4096, false)
		peer := newTestReplica(t, d.Mem)
		disk := vfstest.NewFault(d.Mem)
		p := replicaOn(t, disk, true)
		d.damageBatch(0, batchPos(1))
		d.damageBatch(0, batchPos(3))
		r := p.beginRepair()
		mustAdd(t, r, peer.supply(1, 1), 0)
		if readErr != nil {
			disk.Add(vfstest.Rule{Match: readsBatches(0), Nth: 1, Err: readErr})
		}
		if errors.Is(readErr, syscall.ENOMEM) {
			if err := r.SetLost(); !errors.Is(err, readErr) {
				t.Errorf("got %v, want the transient error, so that the caller retries", err)
			}
		}
		testutil.Must(t, r.SetLost())
		p.wantSupplied(1, 1, "1-2", 2)
		p.wantSupplied(4, 1<<20, "4-5 5-6", 6)
	}
}

// A limited salvage replaces the batches that it defers with short placeholders, so their copies no longer fit in.
func TestSegmentRepairDoesNotStoreCopiesOverIntactBatches(t *testing.T) {
	d := storedLog{vfstest.NewMem(), t}
	e := newEnv(t, d.Mem)
	l := e.open()
	var batches [][]byte
	for base := range ids.Offset(5) {
		mustAppend(t, l, batchSpec{size: 500})
		batches = append(batches, placed(t, batchSpec{size: 500}, base))
	}
	closeAll(t, e, l)
	for _, n := range []int{0, 1, 3} {
		d.damageBatch(0, firstBatchPos+n*len(batches[0]))
	}
	s := planSalvage(t, d.Mem)
	testutil.Must(t, s.LimitTo([]ids.Offset{3}))
	applySalvage(t, d.Mem, s)

	r := replicaOn(t, d.Mem, false).beginRepair()
	mustAdd(t, r, offer(0, 1, 0, batches[0]), 4)
	testutil.Must(t, r.SetLost()) // no replica has offset 1
	if !bytes.Contains(d.read(0), batches[2]) {
		t.Error("the intact batch at offset 2 was overwritten, although it may be the last copy")
	}
}

func TestSegmentRepairKeepsAcceptingRecords(t *testing.T) {
	for base, segments := range map[ids.Offset]int{4: 3, 8: 4} {
		d := newStoredLog(t, 12)
		p := replicaOn(t, d.Mem, true)
		d.damageBatch(base, firstBatchPos)
		r := p.beginRepair()
		mustAppend(t, p.l, storedBatch(12))
		mustAdd(t, r, offer(base, base+2, 0, storedCopy(t, base)), 0)
		testutil.Must(t, r.Finish())
		mustAppend(t, p.l, storedBatch(14))
		testutil.Must(t, p.l.Sync())
		wantLayout(t, copyDisk(t, d.Mem), storedLayout+" 12-14 14-16")
		if got := segmentFiles(t, d); len(got) != segments {
			t.Errorf("the segments are %v, want a roll only if the active one is damaged", got)
		}
	}
}

func TestSegmentRepairStartsOnlyIfTheLogCanBeWritten(t *testing.T) {
	d := newStoredLog(t, 12)
	disk := vfstest.NewFault(d.Mem)
	p := replicaOn(t, disk, true)
	d.damageBatch(4, secondBatchPos)
	d.damageBatch(8, secondBatchPos)
	testutil.Must(t, p.l.Scrub(noPace))
	disk.Add(vfstest.Rule{Nth: 1, Err: syscall.ENOSPC, Match: func(op vfstest.Op) bool {
		return strings.HasSuffix(op.Path, repairSuffix)
	}})
	if _, err := NextRepair(p.options(), p.l, ids.NoOffset); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("on a full disk: got %v", err)
	}
	p.beginRepair()
	testutil.Must(t, p.l.Close(false))
	if _, err := NextRepair(p.options(), p.l, 4); !errors.Is(err, ErrClosed) || d.exists(12, segmentSuffix) {
		t.Errorf("after Close: got %v and the segments %v, want ErrClosed and no roll", err, segmentFiles(t, d))
	}
}

func TestSegmentRepairWaitsForTheResultOfARunningSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newStoredLog(t, 12)
		disk := vfstest.NewFault(d.Mem)
		p := replicaOn(t, disk, true)
		d.damageBatch(4, secondBatchPos)
		r := p.beginRepair()
		mustAdd(t, r, offer(6, 8, 0, storedCopy(t, 6)), 0)
		mustAppend(t, p.l, storedBatch(12))
		release, synced, finished := make(chan struct{}), make(chan error, 1), make(chan error, 1)
		disk.Add(vfstest.Rule{Match: isSegmentSync, Block: release})
		disk.Add(vfstest.Rule{Match: opIn(vfstest.OpSyncDir), Nth: 1, Err: syscall.EIO})
		go func() { synced <- p.l.Sync() }()
		synctest.Wait()
		go func() { finished <- r.Finish() }()
		synctest.Wait()
		close(release)
		syncErr, err := <-synced, <-finished
		if !errors.Is(syncErr, ErrFailed) || !errors.Is(err, errSegmentReplaced) || !storedEntry(t, d.Mem).SyncFailed {
			t.Errorf("sync: %v, repair: %v; the journal must keep the record of the failure", syncErr, err)
		}
	})
}

func TestSegmentRepairOfTheLastSegmentCanCopyAnAcceptedLoss(t *testing.T) {
	d := newStoredLog(t, 12)
	d.damageBatch(8, firstBatchPos)
	p := replicaOn(t, d.Mem, false)
	testutil.Must(t, p.journal.SetCommit(testShard, 12))
	r := p.beginRepair()
	mustAdd(t, r, offer(8, 10, 0, recordbatch.Empty(8, 2, 3)), 12)
	testutil.Must(t, r.Finish())
	if e := storedEntry(t, d.Mem); e.MarkBytes > int64(len(d.read(8))) {
		t.Errorf("the mark %+v lies beyond the file, so the next records would count as synced or damaged", e)
	}
	wantLayout(t, d.Mem, "0-2 2-4 4-6 6-8 (8-10) 10-12")
}

func TestSegmentRepairKeepsTheEpochsInOrderAndInPlace(t *testing.T) {
	d := newStoredLog(t, 12)
	d.resize(4, firstBatchPos)
	d.remove(indexSuffix, 4)
	r := replicaOn(t, d.Mem, false).beginRepair()
	if added, _, _ := r.Add(offer(4, 6, 0, placed(t, batchSpec{records: 2}, 4)), 12, false); added {
		t.Error("took a batch with a lower epoch than the previous segment's, which recovery would reject")
	}
	mustAdd(t, r, offer(4, 6, 0, storedCopy(t, 4)), 12)

	d = storedLog{vfstest.NewMem(), t}
	p := replicaOn(t, d.Mem, true)
	mustAppend(t, p.l, batchSpec{epoch: 1})
	mustAppend(t, p.l, batchSpec{epoch: 2})
	testutil.Must(t, p.l.Sync())
	d.damageBatch(0, firstBatchPos)
	r = p.beginRepair()
	if added, _, _ := r.Add(offer(0, 2, 2, placed(t, batchSpec{records: 2, epoch: 2}, 0)), 0, false); added {
		t.Error("took a batch that starts before its epoch does in this log")
	}
	mustAdd(t, r, offer(0, 1, 0, placed(t, batchSpec{epoch: 1}, 0)), 0)
}

func TestSegmentRepairDoesNotRelyOnAnOutdatedIndex(t *testing.T) {
	peer := newTestReplica(t, newStoredLog(t, 12).Mem)
	testutil.Must(t, peer.journal.SetCommit(testShard, 12))
	for name, prepare := range map[string]func() storedLog{
		"synced records after it": func() storedLog {
			d := regrownLog(t)
			d.resize(4, segmentEndPos+100)
			return d
		},
		"unsynced records after it": func() storedLog {
			d := regrownLog(t)
			d.setMark(journal.Mark{End: 8, Segment: 4, Bytes: segmentHeaderBytes})
			d.damageBatch(4, firstBatchPos)
			return d
		},
		"of the segment before its compaction": func() storedLog {
			d := mergedLog(t)
			name := offsetName(testDir, 0, indexSuffix)
			overwriteFile(t, d, name, readFile(t, peer.fs, name))
			d.resize(0, firstBatchPos+10)
			return d
		},
		"of another segment": func() storedLog {
			d := newStoredLog(t, 12)
			overwriteFile(t, d, offsetName(testDir, 8, indexSuffix), readFile(t, d, offsetName(testDir, 0, indexSuffix)))
			d.damageBatch(8, secondBatchPos)
			return d
		},
		"of a merged segment whose inputs remain": func() storedLog {
			d := mergedLog(t)
			d.resize(0, 10)
			return d
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := prepare()
			p := replicaOn(t, d.Mem, false)
			testutil.Must(t, p.journal.SetCommit(testShard, 12))
			testutil.Must(t, p.runRepair(p.beginRepair(), []*testReplica{peer}, false))
			wantLayout(t, d.Mem, storedLayout)
		})
	}
}

func TestSegmentRepairEndsASegmentWhereTheMarkShowsThatTheNextBegan(t *testing.T) {
	d := newStoredLog(t, 12)
	d.resize(4, secondBatchPos)
	d.remove(indexSuffix, 4)
	d.remove(segmentSuffix, 8)
	r := replicaOn(t, d.Mem, false).beginRepair()
	if mustAdd(t, r, offer(6, 8, 0, storedCopy(t, 6)), 12); !r.Complete() {
		t.Error("the repair would merge two segments, whose size may exceed the limit")
	}
}

func TestSegmentRepairTakesTheEndOfACompactedSegmentFromItsOwnHeader(t *testing.T) {
	d, _ := newCompactedLog(t)
	d.remove(indexSuffix, 0, 3)
	d.remove(segmentSuffix, 3)
	if r := replicaOn(t, d.Mem, false).beginRepair(); r.Base() != 3 {
		t.Errorf("repairs segment %d instead of the missing one", r.Base())
	}

	d, _ = newCompactedLog(t)
	e := newEnv(t, d.Mem)
	l := e.open()
	mustAppend(t, l, batchSpec{epoch: 2})
	closeAll(t, e, l)
	d.write(4, d.read(0)) // a misdirected write
	if r := replicaOn(t, d.Mem, false).beginRepair(); r.Base() != 4 {
		t.Errorf("repairs segment %d instead of the overwritten one", r.Base())
	}

	// The stored mark is older than the compaction.
	d = keyedLog(t, "aabbccd", 4096, true)
	peer := newTestReplica(t, keyedLog(t, "aabbccd", 4096, false).Mem)
	d.setMark(journal.Mark{End: 3, Bytes: int64(batchPos(3)), Headers: 1})
	d.resize(0, firstBatchPos+10)
	d.remove(indexSuffix, 0)
	p := replicaOn(t, d.Mem, false)
	testutil.Must(t, peer.journal.SetCommit(testShard, 8))
	testutil.Must(t, p.runRepair(p.beginRepair(), []*testReplica{peer}, false))
	wantLayout(t, d.Mem, "0-1 1-2 2-3 3-4 4-5 5-6 6-7 7-8")
}

func TestSegmentRepairRestoresACompactedSegmentWithItsGaps(t *testing.T) {
	d, _ := newCompactedLog(t)
	peer, p, original := newTestReplica(t, d.Mem), replicaOn(t, d.Mem, true), d.read(0)
	mustReadAll(t, p.l, 0)
	d.remove(indexSuffix, 0) // the open log still has it in memory
	d.damageBatch(0, firstBatchPos)
	r := p.beginRepair()
	if r.Next() != 1 {
		t.Errorf("the repair requests offset %d, although it is known to be compacted", r.Next())
	}
	testutil.Must(t, p.runRepair(r, []*testReplica{peer}, false))
	if !bytes.Equal(d.read(0), original) {
		t.Error("the segment differs from the original")
	}
	p.wantSupplied(2, 1<<20, "", 3)
	d.setBaseOffset(0, firstBatchPos, 2)
	if _, err := readAll(p.l, 0, 1<<20); !errors.As(err, new(*CorruptionError)) {
		t.Errorf("reading a batch with a corrupt offset from the repaired segment: got %v", err)
	}
}

func TestSegmentRepairRequiresProofForAGapToo(t *testing.T) {
	for commit, want := range map[ids.Offset]error{0: ErrMismatch, 3: nil} {
		d, _ := newCompactedLog(t)
		d.resize(0, firstBatchPos+10)
		d.remove(indexSuffix, 0)
		r := replicaOn(t, d.Mem, false).beginRepair()
		mustAdd(t, r, offer(0, 3, 3), commit)
		if err := r.Finish(); !errors.Is(err, want) {
			t.Errorf("the source has committed up to %d: got %v, want %v", commit, err, want)
		}
	}
}

func TestSegmentRepairNeedsNoCopyOfDeletedRecords(t *testing.T) {
	for _, want := range []error{nil, syscall.EMFILE} {
		d := newStoredLog(t, 8)
		d.resize(4, secondBatchPos)
		d.resize(8, firstBatchPos)
		disk := vfstest.NewFault(d.Mem)
		p := replicaOn(t, disk, false)
		testutil.Must(t, p.journal.SetCommit(testShard, 8))
		r := p.beginRepair()
		testutil.Must(t, r.SetDeleted(8))
		if want != nil {
			disk.Add(noDescriptors)
		}
		if err := r.Finish(); !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}
		if want == nil {
			wantLayout(t, d.Mem, "")
		}
	}
}

func TestRepairThatWaitsForRetentionEndsIfThatDeletesTheDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, gate := vfstest.NewFault(vfstest.NewMem()), make(chan struct{})
		p := replicaOn(t, disk, true)
		mustAppend(t, p.l, storedBatch(0))
		rollAndSeal(t, p.l)
		p.flip(offsetName(testDir, 0, segmentSuffix), secondBatchPos-1)
		_ = p.l.Scrub(noPace) // the damage is checked below
		mustAppend(t, p.l, storedBatch(2))
		if !p.l.Damaged() {
			t.Fatal("the scrub has missed the damage")
		}
		// Retention rolls the active segment, which it may delete too. It is held before it has deleted any.
		p.l.SetFloor(4)
		p.l.Grant(Permit{Start: 4})
		disk.Add(vfstest.Rule{Match: func(vfstest.Op) bool { return true }, Block: gate})
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := p.l.EnforceRetention(t.Context()); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		wg.Go(func() {
			if r, err := NextRepair(p.options(), p.l, ids.NoOffset); r != nil || err != nil {
				t.Errorf("got a repair: %v, and the error %v, although the damaged segment is deleted", r != nil, err)
			}
		})
		for p.l.preemptors.Load() == 0 { // synctest.Wait does not return during a wait for a mutex
			runtime.Gosched()
		}
		close(gate)
		wg.Wait()
	})
}

// An index stores offsets in 32 bits, relative to its segment.
func TestSegmentRepairRejectsMoreOffsetsThanASegmentCanHold(t *testing.T) {
	const end = 1 << 33
	d := newStoredLog(t, 12)
	d.setMark(journal.Mark{End: end, Segment: end, Bytes: segmentHeaderBytes}) // the later segments are missing
	r := replicaOn(t, d.Mem, false).beginRepair()
	mustAdd(t, r, offer(12, r.Base()+math.MaxUint32, end), end)
	if _, _, err := r.Add(offer(r.Next(), r.Next()+1, end), end, false); !errors.Is(err, ErrMismatch) {
		t.Errorf("got %v, want ErrMismatch", err)
	}
}

func TestSegmentRepairIsNotAffectedByTombstonesPurgedBeforeTheCopies(t *testing.T) {
	for purgedEnd, want := range map[ids.Offset]error{6: nil, 7: ErrMismatch} {
		d := newStoredLog(t, 12)
		p := replicaOn(t, d.Mem, true)
		d.damageBatch(4, secondBatchPos)
		r, gap := p.beginRepair(), offer(6, 8, 8)
		gap.PurgedEnd, gap.CleanEnd = purgedEnd, 8
		mustAdd(t, r, gap, 0)
		if err := r.Finish(); !errors.Is(err, want) {
			t.Errorf("offset 6 from a source that has purged up to %d: got %v, want %v", purgedEnd, err, want)
		}
	}
}

func TestSegmentRepairIsObsoleteEvenIfRetentionCannotRemoveItsFile(t *testing.T) {
	for _, end := range []func(*SegmentRepair) error{(*SegmentRepair).Finish, (*SegmentRepair).SetLost} {
		for start, want := range map[ids.Offset]error{4: nil, 8: errSegmentReplaced} {
			d := newStoredLog(t, 12)
			disk := vfstest.NewFault(d.Mem)
			p := replicaOn(t, disk, true)
			d.damageBatch(4, secondBatchPos)
			damaged, r := d.read(4), p.beginRepair()
			mustAdd(t, r, offer(6, 8, 0, storedCopy(t, 6)), 0)
			p.l.SetFloor(12)
			testutil.Must(t, p.l.AdvanceStart(start))
			disk.Add(vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
				return op.Kind == vfstest.OpRemove && op.Path == offsetName(testDir, 4, repairSuffix)
			}})
			if _, err := p.l.Maintain(t.Context()); errors.Is(err, syscall.EIO) != (start == 8) {
				t.Fatalf("start=%d: retention returned %v", start, err)
			}
			disk.Clear()
			err := end(r)
			if written := !bytes.Equal(d.read(4), damaged); !errors.Is(err, want) || written != (want == nil) {
				t.Errorf("start=%d: got %v and written=%t, want %v; only a retained segment may be written",
					start, err, written, want)
			}
		}
	}
}

// The checksum that proves a repair covers the deleted batches of the segment too.
func TestSegmentRepairKeepsIntactDeletedBatches(t *testing.T) {
	d := newStoredLog(t, 12)
	p, original := replicaOn(t, d.Mem, true), d.read(4)
	testutil.Must(t, p.l.AdvanceStart(6))
	d.damageBatch(4, secondBatchPos)
	r := p.beginRepair()
	mustAdd(t, r, offer(6, 8, 0, storedCopy(t, 6)), 0)
	testutil.Must(t, r.Finish())
	if !bytes.Equal(d.read(4), original) {
		t.Error("the segment differs from the original, so its checksum has not verified the copy")
	}
}

// A salvage gives a gap the epoch of the batch before it, which the history omits once that batch is deleted.
func TestSegmentRepairTakesAnOlderEpochAcrossTheLogStartOnlyForAGap(t *testing.T) {
	for name, tc := range map[string]struct {
		batch []byte
		want  bool
	}{
		"gap":     {recordbatch.Empty(4, 2, 1), true},
		"records": {placed(t, batchSpec{records: 2, epoch: 1}, 4), false},
	} {
		d := newStoredLog(t, 12)
		p := replicaOn(t, d.Mem, true)
		testutil.Must(t, p.l.AdvanceStart(5))
		d.damageBatch(4, firstBatchPos)
		added, _, err := p.beginRepair().Add(offer(5, 6, 0, tc.batch), 12, true)
		if added != tc.want || err != nil {
			t.Errorf("%s: got added=%t and %v, want added=%t", name, added, err, tc.want)
		}
	}
}
