package log

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// layout lists the offset ranges of batches. Empty batches are in parentheses, and corrupt ones have a question mark.
func layout(batches [][]byte) string {
	var out []string
	for _, b := range batches {
		h, _ := recordbatch.ParseHeader(b)
		switch {
		case recordbatch.CheckCRC(b) != nil:
			out = append(out, fmt.Sprintf("%d?", h.BaseOffset))
		case h.RecordCount == 0:
			out = append(out, fmt.Sprintf("(%d-%d)", h.BaseOffset, h.NextOffset()))
		default:
			out = append(out, fmt.Sprintf("%d-%d", h.BaseOffset, h.NextOffset()))
		}
	}
	return strings.Join(out, " ")
}

// replicaOn returns a replica that uses disk itself instead of a copy.
func replicaOn(t *testing.T, disk vfs.FS, open bool) *testReplica {
	t.Helper()
	p := &testReplica{env: newEnv(t, disk)}
	testutil.Must(t, p.shared.Init())
	if open {
		p.l = p.open()
	}
	return p
}

// supply returns the response of p to a replica that needs the offset from.
func (p *testReplica) supply(from ids.Offset, maxBytes int) *Transfer {
	p.t.Helper()
	t, err := p.reader.Read(p.options(), p.l, from, maxBytes)
	testutil.Must(p.t, err)
	return &t
}

func (p *testReplica) wantSupplied(from ids.Offset, maxBytes int, want string, end ids.Offset) {
	p.t.Helper()
	var batches [][]byte
	t := p.supply(from, maxBytes)
	testutil.Must(p.t, t.EachBatch(func(_ recordbatch.Header, b []byte) error {
		batches = append(batches, b)
		return nil
	}))
	if got := layout(batches); got != want || t.From != from || t.End != end {
		p.t.Errorf("a repair that needs offset %d gets %q for [%d, %d), want %q up to %d",
			from, got, t.From, t.End, want, end)
	}
}

// singleBatchBytes is the size of each batch of keyedLog.
const singleBatchBytes = 77

// keyedLog returns a closed log with a batch of one record for each of keys, in one sealed segment, and one more batch
// in the active segment. If compact is true, the sealed segment is compacted.
func keyedLog(t *testing.T, keys string, indexInterval int, compact bool) storedLog {
	t.Helper()
	d := storedLog{vfstest.NewMem(), t}
	e := newEnv(t, d.Mem, withConfig(func(c *Config) { c.Compact, c.IndexIntervalBytes = compact, indexInterval }))
	l := e.open()
	for _, key := range keys {
		mustAppend(t, l, batchSpec{key: string(key)})
	}
	if size := l.Bounds().SizeBytes; size != int64(batchPos(len(keys))) {
		t.Fatalf("the log has %d bytes", size)
	}
	rollAndSeal(t, l)
	mustAppend(t, l, batchSpec{key: "last"})
	e.syncAndMaintain(l)
	closeAll(t, e, l)
	return d
}

// batchPos returns the position of the nth batch of keyedLog.
func batchPos(n int) int { return segmentHeaderBytes + n*singleBatchBytes }

// purgedLog returns an open log of the batches k, k, a, b, c, each in its own segment. The second is a tombstone. If
// passes is 1, compaction has removed the value, and if it is 2, also the tombstone.
func purgedLog(t *testing.T, passes int) *testReplica {
	t.Helper()
	p := &testReplica{env: newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) {
		c.SegmentBytes, c.Compact, c.DeleteRetention, c.MinCleanableRatio = 100, true, time.Second, 0.001
	}))}
	p.l = p.open()
	for _, spec := range []batchSpec{{key: "k"}, {key: "k", tombstone: true}, {key: "a"}} {
		mustAppend(t, p.l, spec)
	}
	for i, key := range []string{"b", "c"} {
		mustAppend(t, p.l, batchSpec{key: key})
		if i < passes {
			p.syncAndMaintain(p.l)
			p.now = p.now.Add(time.Hour)
		}
	}
	testutil.Must(t, errors.Join(p.l.Sync(), p.l.sealPending()))
	return p
}

func TestIntactReaderSuppliesTheBatchesAroundDamage(t *testing.T) {
	const all, both = 1 << 20, segmentEndPos - segmentHeaderBytes
	first := func(d storedLog) { d.damageBatch(4, firstBatchPos) }
	second := func(d storedLog) { d.damageBatch(4, secondBatchPos) }
	flip := func(pos int) func(storedLog) { return func(d storedLog) { d.flip(4, segmentSuffix, pos) } }
	for _, tc := range []struct {
		name     string
		damage   func(storedLog)
		from     ids.Offset
		maxBytes int
		want     string
		end      ids.Offset
	}{
		{"up to the end of the segment", nil, 4, all, "4-6 6-8", 8},
		{"exactly the limit", nil, 4, both, "4-6 6-8", 8},
		{"below the limit", nil, 4, both - 1, "4-6", 6},
		{"at least one batch", nil, 4, 1, "4-6", 6},
		{"inside a batch", nil, 7, all, "6-8", 8},
		{"active segment", nil, 10, all, "10-12", 12},
		{"log end", nil, 12, all, "", 12},
		{"at damage", first, 4, all, "", 4},
		{"inside damage", first, 5, all, "", 5},
		{"after damage", first, 6, all, "6-8", 8},
		{"before damage", second, 4, all, "4-6", 6},
		{"at a corrupt base offset", flip(firstBatchPos + 7), 5, all, "", 5},
		{"after a corrupt base offset", flip(firstBatchPos + 6), 6, all, "6-8", 8},
		{"after a corrupt length", flip(firstBatchPos + 9), 6, all, "6-8", 8},
		{"corrupt segment header", flip(20), 4, all, "4-6 6-8", 8},
		{"inflated epoch", func(d storedLog) { d.setEpoch(4, 9, firstBatchPos) }, 4, all, "", 4},
		{"before a cut", func(d storedLog) { d.resize(4, secondBatchPos+100) }, 4, all, "4-6", 6},
		{"at a cut", func(d storedLog) { d.resize(4, secondBatchPos) }, 6, all, "", 6},
		{"missing segment", func(d storedLog) { d.remove(segmentSuffix, 4) }, 4, all, "", 4},
		{"missing first segment", func(d storedLog) { d.remove(segmentSuffix, 0) }, 0, all, "", 0},
	} {
		for _, open := range []bool{false, true} {
			for _, indexed := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/open=%t/indexed=%t", tc.name, open, indexed), func(t *testing.T) {
					d := newStoredLog(t, 12)
					files := &countingFS{FS: d.Mem}
					p := replicaOn(t, files, open)
					before := files.open.Load()
					if !indexed {
						d.remove(indexSuffix, 4)
					}
					if tc.damage != nil {
						tc.damage(d)
					}
					p.wantSupplied(tc.from, tc.maxBytes, tc.want, tc.end)
					if open {
						testutil.Must(t, p.l.Close(false))
					}
					if n := files.open.Load() - before; n > 0 {
						t.Errorf("each request leaks %d descriptors", n)
					}
				})
			}
		}
	}
}

// The checksum of a batch does not cover its epoch.
func TestIntactReaderWithholdsABatchWhoseEpochMayBeCorrupt(t *testing.T) {
	d := keyedLog(t, "abcd", 4096, false)
	d.setEpoch(0, 5, batchPos(2))
	p := replicaOn(t, d.Mem, false)
	p.wantSupplied(0, 1<<20, "0-1 1-2", 2)
	p.wantSupplied(2, 1<<20, "", 2)
	p.wantSupplied(3, 1<<20, "3-4", 4)
	d.remove(indexSuffix, 0)
	p.wantSupplied(0, 1<<20, "0-1 1-2", 2)
	p.wantSupplied(3, 1<<20, "3-4", 4)

	// The index or the open log shows which of two conflicting epochs is the right one.
	d = newStoredLog(t, 12)
	open := replicaOn(t, d.Mem, true)
	d.setEpoch(4, 1, secondBatchPos)
	p = replicaOn(t, d.Mem, false)
	p.wantSupplied(4, 1<<20, "4-6", 6)
	d.remove(indexSuffix, 4)
	p.wantSupplied(4, 1<<20, "", 4)
	open.wantSupplied(4, 1<<20, "4-6", 6)
}

func TestIntactReaderServesRequestsInAnyOrder(t *testing.T) {
	d := keyedLog(t, "abcd", 4096, false)
	d.remove(indexSuffix, 0)
	p := replicaOn(t, d.Mem, false)
	for _, from := range []ids.Offset{2, 2, 3, 1, 4, 0, 3, 4, 2} {
		p.wantSupplied(from, 1, fmt.Sprintf("%d-%d", from, from+1), from+1)
	}
	// A salvage moves the batches after the damaged one.
	d.damageBatch(0, batchPos(0))
	salvage(t, d.Mem, func() {})
	d.remove(indexSuffix, 0)
	p.wantSupplied(2, 1, "2-3", 3)
}

func TestIntactReaderSuppliesTheBatchesAroundAnUnreadableSector(t *testing.T) {
	for _, tc := range []struct {
		sector    int64
		from, end ids.Offset
		want      string
	}{{secondBatchPos + 100, 4, 6, "4-6"}, {firstBatchPos + 100, 6, 8, "6-8"}, {firstBatchPos + 100, 4, 4, ""}} {
		for _, open := range []bool{false, true} {
			disk := vfstest.NewFault(newStoredLog(t, 12).Mem)
			p := replicaOn(t, disk, open)
			disk.Add(vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
				return readsBatches(4)(op) && op.Off <= tc.sector && tc.sector < op.Off+op.Len
			}})
			p.wantSupplied(tc.from, 1<<20, tc.want, tc.end)
			if open && tc.want == "" && !p.l.Damaged() {
				t.Error("the source does not repair the damage that the request has found")
			}
		}
	}
}

// An empty response would count as a replica without a good copy, and the operator might give up the records.
func TestIntactReaderReportsExhaustionInsteadOfMissingRecords(t *testing.T) {
	for _, setAside := range []bool{false, true} {
		disk := vfstest.NewFault(newStoredLog(t, 12).Mem)
		p := replicaOn(t, disk, false)
		if setAside {
			testutil.Must(t, SetAside(p.options()))
		}
		rule := noDescriptors
		for rule.Nth = 1; len(disk.Fired()) == int(rule.Nth-1); rule.Nth++ {
			disk.Clear()
			disk.Add(rule)
			got, err := p.reader.Read(p.options(), nil, 4, 1<<20)
			if supplied := err == nil && got.End > 4; !supplied && !errors.Is(err, syscall.EMFILE) {
				t.Errorf("set aside=%t, call %d failed: got records up to %d and %v", setAside, rule.Nth, got.End, err)
			}
		}
	}
}

func TestIntactReaderConfirmsTheOffsetsOfACompactedSegment(t *testing.T) {
	const oneBlock, twoBatchesPerBlock = 4096, 150
	damage := func(n int) func(storedLog) { return func(d storedLog) { d.damageBatch(0, batchPos(n)) } }
	flip := func(positions ...int) func(storedLog) {
		return func(d storedLog) {
			for _, pos := range positions {
				d.flip(0, segmentSuffix, pos)
			}
		}
	}
	for _, tc := range []struct {
		name     string
		interval int
		damage   func(storedLog)
		from     ids.Offset
		want     string
		end      ids.Offset
	}{
		{"intact", oneBlock, flip(), 0, "1-2 3-4 5-6 6-7", 7},
		{"corrupt header", oneBlock, flip(20), 0, "1-2 3-4 5-6 6-7", 7},
		{"before damage", oneBlock, damage(2), 0, "1-2 3-4", 4},
		{"from a later batch", oneBlock, damage(2), 2, "3-4", 4},
		{"gap before damage", oneBlock, damage(2), 4, "", 5},
		{"at damage", oneBlock, damage(2), 5, "", 5},
		{"gap after damage", oneBlock, damage(1), 4, "3? 5-6 6-7", 7},
		{"after damage", oneBlock, damage(1), 5, "5-6 6-7", 7},
		{"first block", twoBatchesPerBlock, damage(1), 0, "1-2", 2},
		{"gap in the first block", twoBatchesPerBlock, damage(1), 2, "", 3},
		{"corrected after damage", oneBlock, flip(batchPos(2)-1, batchPos(3)+7), 5, "5-6 6-7", 7},
		{"between damage", oneBlock, func(d storedLog) { damage(0)(d); damage(2)(d) }, 4, "", 5},
		{"last block", twoBatchesPerBlock, damage(3), 5, "5-6", 6},
		{"one bit of an offset", oneBlock, flip(batchPos(1) + 7), 0, "1-2 3-4 5-6 6-7", 7},
		{"one bit of the last offset", oneBlock, flip(batchPos(3) + 6), 0, "1-2 3-4 5-6 6-7", 7},
		{"two bits", oneBlock, flip(batchPos(0)+7, batchPos(1)+7), 0, "", 0},
		{"two bits of a length", oneBlock, flip(batchPos(1)+8, batchPos(1)+9), 0, "", 0},
	} {
		for _, open := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/open=%t", tc.name, open), func(t *testing.T) {
				d := keyedLog(t, "aabbccd", tc.interval, true)
				p := replicaOn(t, d.Mem, open)
				if open {
					mustReadAll(t, p.l, 0) // opens the file
				}
				tc.damage(d)
				p.wantSupplied(tc.from, 1<<20, tc.want, tc.end)
				if got := p.supply(tc.from, 1<<20); got.End > tc.from && got.CompactedEnd != 7 {
					t.Errorf("the compacted end is %d, so the receiver would reject the gaps", got.CompactedEnd)
				}
			})
		}
	}
}

func TestIntactReaderReportsHowFarTombstonesArePurged(t *testing.T) {
	p := purgedLog(t, 2)
	check := func(state string, purged, clean ids.Offset) {
		t.Helper()
		if got := p.supply(2, 1); got.End != 3 || got.PurgedEnd != purged || got.CleanEnd != clean {
			t.Errorf("%s: got %+v, want the purged end %d and the clean end %d, which keep deleted keys from returning",
				state, got, purged, clean)
		}
	}
	check("open", 2, 4)
	testutil.Must(t, p.l.Close(true))
	p.l = nil
	check("closed", 2, 2)
	testutil.Must(t, errors.Join(SetAside(p.options()), p.journal.Drop(testShard)))
	check("set aside", 2, 2)
	p.l = p.open()
	check("set aside beside a new log", 2, 2)
	testutil.Must(t, p.fs.Remove(offsetName(testDir+discardedSuffix, 2, purgedSuffix)))
	check("set aside without its purged end", p.supply(2, 1).CompactedEnd, 0)
}

// regrownLog returns a storedLog whose last segment was lost in a crash. The sealed segment before it became active
// again, and has received the offsets [8, 12), which its index does not cover.
func regrownLog(t *testing.T) storedLog {
	t.Helper()
	d := newStoredLog(t, 8)
	d.remove(segmentSuffix, 8)
	e := newEnv(t, d.Mem)
	l := e.open()
	mustAppend(t, l, storedBatch(8))
	mustAppend(t, l, storedBatch(10))
	testutil.Must(t, errors.Join(l.Sync(), l.Close(false), e.journal.Close()))
	if !d.exists(4, indexSuffix) || d.exists(8, segmentSuffix) {
		t.Fatal("the segment has not outgrown its index")
	}
	return d
}

func TestIntactReaderIgnoresAnIndexThatDoesNotDescribeTheBatches(t *testing.T) {
	replicaOn(t, regrownLog(t).Mem, false).wantSupplied(8, 1<<20, "8-10 10-12", 12)

	d := newStoredLog(t, 12)
	index := readFile(t, d, offsetName(testDir, 4, indexSuffix))
	d.damageBatch(4, firstBatchPos)
	salvage(t, d.Mem, func() {})
	overwriteFile(t, d, offsetName(testDir, 4, indexSuffix), index) // a crash has undone its removal
	replicaOn(t, d.Mem, false).wantSupplied(6, 1<<20, "6-8", 8)

	overwriteFile(t, d, offsetName(testDir, 0, indexSuffix), index) // a misdirected write
	d.flip(0, segmentSuffix, 20)
	replicaOn(t, d.Mem, false).wantSupplied(0, 1<<20, "0-2 2-4", 4)
}

func TestIntactReaderDoesNotReportDeletedRecordsAsCompacted(t *testing.T) {
	d, _ := newCompactedLog(t)
	p := replicaOn(t, d.Mem, true)
	d.remove(indexSuffix, 0) // an open log rebuilds it
	p.wantSupplied(0, 1<<20, "1-2", 2)
	testutil.Must(t, p.l.AdvanceStart(3))
	p.syncAndMaintain(p.l)
	p.wantSupplied(0, 1<<20, "", 0)
	p.wantSupplied(3, 1<<20, "3-4", 4)
}

func TestIntactReaderSearchesPastDamageOnAFailingDisk(t *testing.T) {
	d := keyedLog(t, "abcdef", 150, false)
	d.flip(0, segmentSuffix, batchPos(2)+9)
	disk := vfstest.NewFault(d.Mem, vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
		return readsBatches(0)(op) && op.Off < int64(batchPos(2)) // the first index block
	}})
	p := replicaOn(t, disk, false)
	p.wantSupplied(3, 1<<20, "3-4 4-5 5-6", 6)

	// The search must end if the disk fails in the middle of it.
	d.remove(indexSuffix, 0)
	disk.Clear()
	disk.Add(vfstest.Rule{Err: syscall.EIO, Match: readsBatches(0), Nth: 2, Sticky: true})
	replicaOn(t, disk, false).wantSupplied(3, 1<<20, "", 3)
}

// Only its header identifies a segment, so the reader cannot tell two segments with corrupt headers apart.
func TestIntactReaderScansASegmentWithACorruptHeaderFromItsFirstBatch(t *testing.T) {
	d := newStoredLog(t, 12)
	d.remove(indexSuffix, 0, 4)
	d.flip(0, segmentSuffix, 20)
	d.flip(4, segmentSuffix, 20)
	p := replicaOn(t, d.Mem, false)
	p.wantSupplied(2, 1<<20, "2-4", 4)
	p.wantSupplied(4, 1<<20, "4-6 6-8", 8)

	// The name of the file still shows where the first batch must start.
	d.setBaseOffset(0, firstBatchPos, 1)
	replicaOn(t, d.Mem, false).wantSupplied(1, 1<<20, "", 1)
}

func TestIntactReaderTreatsADamagedIndexAsMissing(t *testing.T) {
	d := regrownLog(t)
	replicaOn(t, d.Mem, false).wantSupplied(4, 1<<20, "4-6 6-8", 8)
	d.damageIndexEntries(4)
	replicaOn(t, d.Mem, false).wantSupplied(4, 1<<20, "4-6 6-8 8-10 10-12", 12)
}

// After a restart, only the last index entries of the active segment are in memory.
func TestIntactReaderSearchesTheActiveSegmentPastAnUnreadableSector(t *testing.T) {
	const batches, twoBatchesPerBlock = 200, 150
	interval := withConfig(func(c *Config) { c.IndexIntervalBytes = twoBatchesPerBlock })
	stored := vfstest.NewMem()
	e := newEnv(t, stored, interval)
	l := e.open()
	for range batches {
		mustAppend(t, l, batchSpec{key: "k"})
	}
	closeAll(t, e, l)
	for damaged := batches - 6; damaged < batches; damaged += 2 {
		d := storedLog{copyDisk(t, stored), t}
		disk := vfstest.NewFault(d.Mem)
		p := replicaOn(t, disk, true)
		d.flip(0, segmentSuffix, batchPos(damaged)+9) // its length, so that an ordinary read cannot skip it
		disk.Add(vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
			return readsBatches(0)(op) && op.Off < int64(batchPos(1))
		}})
		from := ids.Offset(damaged + 1)
		p.wantSupplied(from, 1, fmt.Sprintf("%d-%d", from, from+1), from+1)
	}
}

// The search takes quadratic time, and a large index interval allows thousands of batches in a block.
func TestCorruptPrefixIsCorrectedOnlyInABlockOfLimitedSize(t *testing.T) {
	for batches, want := range map[int64]bool{maxCorrectedBatches: true, 2 * maxCorrectedBatches: false} {
		var block []byte
		var checksum uint32
		for base := range batches {
			batch := recordbatch.Empty(base, 1, 0)
			block, checksum = append(block, batch...), crc32.Update(checksum, castagnoli, batch[:batchPrefixBytes])
		}
		block[8] ^= 1 // the length of the first batch
		if got := correctPrefixes(block, checksum); got != want {
			t.Errorf("a block of %d batches: corrected=%t, want %t", batches, got, want)
		}
	}
}

// A rebuild reads the whole segment, and each request would repeat it for as long as the segment is damaged.
func TestIntactReaderRebuildsAMissingIndexOnlyForACompactedSegment(t *testing.T) {
	for _, compacted := range []bool{false, true} {
		d := keyedLog(t, "aab", 4096, compacted)
		p := replicaOn(t, d.Mem, true)
		d.remove(indexSuffix, 0)
		p.wantSupplied(1, 1, "1-2", 2)
		if rebuilt := d.exists(0, indexSuffix); rebuilt != compacted {
			t.Errorf("compacted=%t: rebuilt=%t", compacted, rebuilt)
		}
	}
}

// afterReadFS calls afterRead once, when the next read of a file has returned.
type afterReadFS struct {
	vfs.FS
	afterRead func()
}

type afterReadFile struct {
	vfs.File
	fs *afterReadFS
}

func (a *afterReadFS) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := a.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return afterReadFile{f, a}, nil
}

func (f afterReadFile) ReadAt(b []byte, pos int64) (int, error) {
	n, err := f.File.ReadAt(b, pos)
	if call := f.fs.afterRead; call != nil {
		f.fs.afterRead = nil
		call()
	}
	return n, err
}

// A truncation removes a segment whose header is corrupt, even if it is the only one.
func TestIntactReaderSurvivesATruncationThatRemovesTheLastSegment(t *testing.T) {
	d := storedLog{vfstest.NewMem(), t}
	disk := &afterReadFS{FS: d.Mem}
	p := replicaOn(t, disk, true)
	mustAppend(t, p.l, storedBatch(0))
	p.wantSupplied(0, 1<<20, "0-2", 2)
	d.flip(0, segmentSuffix, 20)
	disk.afterRead = func() { testutil.Must(t, p.l.TruncateTo(0)) }
	p.supply(0, 1<<20)
	if d.exists(0, segmentSuffix) {
		t.Fatal("the truncation has not removed the segment")
	}
	p.wantSupplied(0, 1<<20, "", 0)
}
