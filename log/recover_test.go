package log

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
)

// tailCase is a test case that corrupts a single-segment log of ten batches.
type tailCase struct {
	name string
	// corrupt returns the modified file. last is the position of the last batch.
	corrupt func(file []byte, last int) []byte
	// The number of batches expected to survive, or -1 if Open must fail, when the durable mark is at the end, before
	// the last batch, or unknown.
	synced, lagging, unknown int
}

func TestRecoveryOfCorruptTail(t *testing.T) {
	tests := []tailCase{
		{name: "untouched", corrupt: func(b []byte, _ int) []byte { return b }, synced: 10, lagging: 10, unknown: 10},
		{
			name: "cut_in_last_records", corrupt: func(b []byte, _ int) []byte { return b[:len(b)-3] }, synced: -1,
			lagging: 9, unknown: 9,
		},
		{
			name: "cut_in_last_header", corrupt: func(b []byte, last int) []byte { return b[:last+20] }, synced: -1,
			lagging: 9, unknown: 9,
		},
		{
			name: "cut_in_last_length", corrupt: func(b []byte, last int) []byte { return b[:last+5] }, synced: -1,
			lagging: 9, unknown: 9,
		},
		{
			name: "cut_between_batches", corrupt: func(b []byte, last int) []byte { return b[:last] }, synced: -1,
			lagging: 9, unknown: 9,
		},
		{
			name: "trailing_zeros", corrupt: func(b []byte, _ int) []byte { return append(b, make([]byte, 5000)...) },
			synced: 10, lagging: 10, unknown: 10,
		},
		{
			name: "short_trailing_zeros", corrupt: func(b []byte, _ int) []byte { return append(b, 0, 0, 0) },
			synced: 10, lagging: 10, unknown: 10,
		},
		{
			name: "last_is_zero", corrupt: func(b []byte, last int) []byte { clear(b[last:]); return b }, synced: -1,
			lagging: 9, unknown: 9,
		},
		{name: "sector_aligned_zeros", corrupt: func(b []byte, last int) []byte {
			from := (last/512 + 1) * 512
			clear(b[from:])
			return append(b, make([]byte, 700)...)
		}, synced: -1, lagging: 9, unknown: 9},
		{name: "unaligned_zeros", corrupt: func(b []byte, _ int) []byte {
			if (len(b)-20)/512 != (len(b)-1)/512 {
				panic("a sector begins in the last bytes")
			}
			clear(b[len(b)-20:])
			return b
		}, synced: -1, lagging: 9, unknown: -1},
		{name: "zeros_then_more", corrupt: func(b []byte, _ int) []byte {
			return append(append(b, make([]byte, 1000)...), 1, 2, 3)
		}, synced: 10, lagging: 10, unknown: -1},
		{
			name:    "trailing_garbage",
			corrupt: func(b []byte, _ int) []byte { return append(b, bytes.Repeat([]byte{0xa5}, 300)...) }, synced: 10,
			lagging: 10, unknown: -1,
		},
		{
			name: "checksum_of_last", corrupt: func(b []byte, _ int) []byte { b[len(b)-1] ^= 1; return b }, synced: -1,
			lagging: 9, unknown: -1,
		},
		{
			name:    "checksum_of_first",
			corrupt: func(b []byte, _ int) []byte { b[segmentHeaderBytes+80] ^= 1; return b }, synced: -1, lagging: -1,
			unknown: -1,
		},
		{
			name:    "length_of_first_beyond_the_end",
			corrupt: func(b []byte, _ int) []byte { b[segmentHeaderBytes+9] = 0x7f; return b }, synced: -1, lagging: -1,
			unknown: -1,
		},
		{name: "first_batch_twice", corrupt: func(b []byte, last int) []byte {
			return append(b, b[segmentHeaderBytes:segmentHeaderBytes+(len(b)-last)]...)
		}, synced: 10, lagging: 10, unknown: -1},
		{name: "gap", corrupt: func(b []byte, last int) []byte {
			size := len(b) - last
			return append(b[:last-size:last-size], b[last:]...)
		}, synced: -1, lagging: -1, unknown: -1},
	}
	for _, tc := range tests {
		for markState, want := range map[string]int{"synced": tc.synced, "lagging": tc.lagging, "unknown": tc.unknown} {
			t.Run(tc.name+"/"+markState, func(t *testing.T) { tc.run(t, markState, want) })
		}
	}
}

func (tc *tailCase) run(t *testing.T, markState string, want int) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := e.open()
	var batches [][]byte
	last := int64(0)
	for i := range 10 {
		if i == 9 && markState == "lagging" {
			if err := l.Sync(); err != nil {
				t.Fatal(err)
			}
		}
		last = l.Bounds().SizeBytes
		in := batchSpec{size: 700}.input(t)
		if _, err := l.Append(in); err != nil {
			t.Fatal(err)
		}
		batches = append(batches, in.Batch)
	}
	if err := errors.Join(l.Close(markState == "synced"), e.journal.Close()); err != nil {
		t.Fatal(err)
	}
	removeCheckpoints(t, disk) // otherwise it is left to reads to find damage that keeps the size
	name := segmentFiles(t, disk)[0]
	overwriteFile(t, disk, name, tc.corrupt(readFile(t, disk, name), int(last)))
	if markState == "unknown" {
		loseJournal(t, disk)
	}
	for range 2 { // recovery must be idempotent
		report := inspect(t, disk, InspectOptions{})
		e = newEnv(t, disk)
		l, err := e.tryOpen()
		if want < 0 {
			var d *CorruptionError
			if !errors.As(err, &d) || errcode.Of(err) != errcode.StorageFailed || d.File != name {
				t.Fatalf("Open = %v, want a CorruptionError", err)
			}
			if report.Verdict() != WouldRefuse || report.Shards[0].Findings[0].Position != d.Position {
				t.Errorf("got verdict %v, findings %+v", report.Verdict(), report.Shards[0].Findings)
			}
			if got := readFile(t, disk, name); len(got) == 0 {
				t.Error("Open modified a corrupt file")
			}
			return
		}
		if err != nil {
			t.Fatalf("Open: %v", err)
		}
		wantBatches(t, mustReadAll(t, l, 0), batches[:want])
		repaired := report.Verdict() == WouldRepair
		changed := int64(len(readFile(t, disk, name))) != report.sizeBefore(t)
		if repaired != changed {
			t.Errorf("got verdict %v, but file changed = %v", report.Verdict(), changed)
		}
		if err := errors.Join(l.Close(true), e.journal.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

// loseJournal replaces the journal with an empty one, so that all durable marks are unknown.
func loseJournal(t testing.TB, disk vfs.FS) {
	t.Helper()
	if err := disk.RemoveAll(testData + "/journal"); err != nil {
		t.Fatal(err)
	}
	j, err := journal.Open(disk, testData+"/journal", journal.Options{MarksUnknown: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
}

// inspectResult is an inspection report and the total size of the segment files at that time.
type inspectResult struct {
	*Report
	size int64
}

func (r *inspectResult) sizeBefore(testing.TB) int64 { return r.size }

// inspect inspects the test log and fails the test if that writes to the disk.
func inspect(t testing.TB, disk *vfstest.Mem, opts InspectOptions) *inspectResult {
	t.Helper()
	disk.SetHook(func(op vfstest.Op) {
		if op.Kind != vfstest.OpOpen {
			t.Errorf("inspection modified the disk: %v %s", op.Kind, op.Path)
		}
	})
	defer disk.SetHook(nil)
	opts.ReportMissing = true
	report, err := Inspect(disk, testData, opts, nil)
	if err != nil {
		t.Fatal(err)
	}
	r := &inspectResult{Report: report}
	for _, name := range segmentFiles(t, disk) {
		r.size += int64(len(readFile(t, disk, name)))
	}
	return r
}

func TestRecoveryOfMissingOrCorruptSegments(t *testing.T) {
	seg := func(n int) func([]string) string { return func(s []string) string { return s[(n+len(s))%len(s)] } }
	tests := []struct {
		name    string
		file    func([]string) string
		corrupt func([]byte) []byte // nil removes the file
		// The number of batches expected to survive when all, none or an unknown amount is synced. -1 means that Open
		// fails, -2 that a prefix survives, and -3 that a suffix survives.
		synced, nothing, unknown int
	}{
		{"untouched", seg(0), func(b []byte) []byte { return b }, 20, 20, 20},
		{"first_missing", seg(0), nil, -3, -3, -3},
		{"middle_missing", seg(2), nil, -1, -2, -1},
		{"middle_torn", seg(2), func(b []byte) []byte { return b[:len(b)-5] }, -1, -2, -1},
		{"middle_blank_header", seg(2), func(b []byte) []byte { clear(b[:segmentHeaderBytes]); return b }, -1, -2, -1},
		{"middle_bad_header", seg(2), func(b []byte) []byte { b[30] ^= 1; return b }, -1, -2, -1},
		{"middle_unknown_version", seg(2), func(b []byte) []byte { return withVersion(b, 9) }, -1, -1, -1},
		{"middle_unknown_flag", seg(2), func(b []byte) []byte { return withFlags(b, 0x80) }, -1, -1, -1},
		{"first_empty", seg(0), func([]byte) []byte { return nil }, -1, -2, -1},
		{"newest_empty", seg(-1), func([]byte) []byte { return nil }, -1, -2, -2},
		{"newest_header_only", seg(-1), func(b []byte) []byte { return b[:segmentHeaderBytes] }, -1, -2, -2},
		{"newest_blank_header", seg(-1), func(b []byte) []byte { return make([]byte, segmentHeaderBytes) }, -1, -2, -2},
		{"newest_all_zero", seg(-1), func(b []byte) []byte { clear(b); return b }, -1, -2, -2},
		{
			"newest_blank_header_with_batches", seg(-1),
			func(b []byte) []byte { clear(b[:segmentHeaderBytes]); return b }, -1, -2, -1,
		},
	}
	for _, tc := range tests {
		for markState, want := range map[string]int{"synced": tc.synced, "nothing": tc.nothing, "unknown": tc.unknown} {
			t.Run(tc.name+"/"+markState, func(t *testing.T) {
				disk := vfstest.NewMem()
				e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
				l := e.open()
				batches := appendMany(t, l, 20)
				if markState == "synced" {
					if err := l.Sync(); err != nil {
						t.Fatal(err)
					}
				}
				if err := errors.Join(l.Close(false), e.journal.Close()); err != nil {
					t.Fatal(err)
				}
				if markState == "unknown" {
					loseJournal(t, disk)
				}
				names := segmentFiles(t, disk)
				if len(names) < 4 {
					t.Fatalf("%d segments", len(names))
				}
				name := tc.file(names)
				if tc.corrupt == nil {
					if err := disk.Remove(name); err != nil {
						t.Fatal(err)
					}
				} else {
					overwriteFile(t, disk, name, tc.corrupt(readFile(t, disk, name)))
				}
				if strings.HasPrefix(tc.name, "middle_unknown_") { // a later format is not damage
					_, err := newEnv(t, disk).tryOpen()
					testutil.ExpectNewerFormat(t, err)
					return
				}
				report := inspect(t, disk, InspectOptions{})
				l, err := newEnv(t, disk).tryOpen()
				if want == -1 {
					var d *CorruptionError
					if !errors.As(err, &d) || report.Verdict() != WouldRefuse {
						t.Fatalf("Open = %v, verdict %v; want a CorruptionError and WouldRefuse", err, report.Verdict())
					}
					return
				}
				if err != nil {
					t.Fatalf("Open: %v", err)
				}
				start := l.Bounds().Start
				got := mustReadAll(t, l, start)
				switch want {
				case -2:
					// A segment with only a header looks newly rolled and needs no repair.
					if len(got) >= 20 || report.Verdict() != WouldRepair && tc.name != "newest_header_only" {
						t.Errorf("%d batches survived, verdict %v", len(got), report.Verdict())
					}
					wantBatches(t, got, batches[:len(got)])
				case -3:
					wantBatches(t, got, batches[20-len(got):]) // indistinguishable from retention
				default:
					wantBatches(t, got, batches[:want])
				}
				mustAppend(t, l, batchSpec{})
			})
		}
	}
}

// withVersion and withFlags change a segment header field and recompute the checksum.
func withVersion(b []byte, v byte) []byte { b[9] = v; return rechecksum(b) }
func withFlags(b []byte, f byte) []byte   { b[11] = f; return rechecksum(b) }

func rechecksum(b []byte) []byte {
	sum := crcOf(b[:segmentHeaderBytes-4])
	copy(b[segmentHeaderBytes-4:], []byte{byte(sum >> 24), byte(sum >> 16), byte(sum >> 8), byte(sum)})
	return b
}

func TestOpenRejectsOverlappingEmptySegment(t *testing.T) {
	for _, content := range [][]byte{nil, make([]byte, 10), make([]byte, segmentHeaderBytes)} {
		disk := vfstest.NewMem()
		e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
		l := e.open()
		batches := appendMany(t, l, 20)
		if err := errors.Join(l.Close(true), e.journal.Close()); err != nil {
			t.Fatal(err)
		}
		first := l.view.Load().segments[1]
		// The empty file's base offset is inside another segment's range.
		overwriteFile(t, disk, offsetName(testDir, first.base+1, segmentSuffix), content)
		l, err := newEnv(t, disk).tryOpen()
		if err == nil {
			t.Fatal("Open accepted a file inside another segment's range")
		}
		_ = l
		if err := disk.Remove(offsetName(testDir, first.base+1, segmentSuffix)); err != nil {
			t.Fatal(err)
		}
		l = newEnv(t, disk).open()
		wantBatches(t, mustReadAll(t, l, 0), batches)
	}
}

func TestOpenFailsIfSyncedLogIsMissing(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := e.open()
	appendMany(t, l, 3)
	if err := errors.Join(l.Close(true), e.journal.Close(), disk.RemoveAll(testDir)); err != nil {
		t.Fatal(err)
	}
	_, err := newEnv(t, disk).tryOpen()
	var d *CorruptionError
	if !errors.As(err, &d) || d.File != testDir || !strings.Contains(err.Error(), "tenant/ns/stream/0") {
		t.Errorf("Open = %v, want a CorruptionError", err)
	}
}

// TestVerifyAllOnOpen checks that the option detects corruption in a sealed segment.
func TestVerifyAllOnOpen(t *testing.T) {
	testutil.SlowWithRace(t)
	disk, want := multiSegmentLog(t, false)
	l := newEnv(t, copyDisk(t, disk), withShared(func(s *Shared) { s.VerifyAllOnOpen = true })).open()
	wantBatches(t, mustReadAll(t, l, 0), want)
	name := segmentFiles(t, disk)[0]
	good := readFile(t, disk, name)
	for at := range good {
		bad := append([]byte(nil), good...)
		bad[at] ^= 0x10
		corrupted := copyDisk(t, disk)
		overwriteFile(t, corrupted, name, bad)
		_, err := newEnv(t, corrupted, withShared(func(s *Shared) { s.VerifyAllOnOpen = true })).tryOpen()
		var d *CorruptionError
		if !errors.As(err, &d) || d.File != name || d.Position > int64(at) {
			t.Fatalf("flip at byte %d: %v", at, err)
		}
		if r := inspect(t, corrupted, InspectOptions{VerifyAll: true}); r.Verdict() < Damaged {
			t.Fatalf("flip at byte %d: got verdict %v", at, r.Verdict())
		}
	}
}

func TestRecoveryKeepsStartOffsetBeyondEnd(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := e.open()
	appendMany(t, l, 3)
	end := l.Bounds().End
	if err := errors.Join(l.Close(false), e.journal.SetStart(testShard, end+10), e.journal.Close()); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		e = newEnv(t, disk)
		l = e.open()
		if b := l.Bounds(); b.Start != end+10 || b.End != end+10 || b.NeverWritten {
			t.Fatalf("%+v", b)
		}
		if err := errors.Join(l.Close(false), e.journal.Close()); err != nil {
			t.Fatal(err)
		}
	}
	l = newEnv(t, disk).open()
	if r := mustAppend(t, l, batchSpec{}); r.Base != end+10 {
		t.Errorf("appends at %d", r.Base)
	}
	if _, _, err := l.Read(0, 1000, 10, true, nil); errcode.Of(err) != errcode.OffsetOutOfRange {
		t.Errorf("reading below the start: %v", err)
	}
}

// FuzzSegmentRecovery opens a log whose segment is the input.
func FuzzSegmentRecovery(f *testing.F) {
	disk, _ := multiSegmentLog(f, false)
	for _, name := range segmentFiles(f, disk) {
		b := readFile(f, disk, name)
		f.Add(b, true)
		f.Add(b[:len(b)-7], false)
		f.Add(append(append([]byte(nil), b...), make([]byte, 600)...), false)
	}
	compacted, _ := multiSegmentLog(f, true)
	f.Add(readFile(f, compacted, segmentFiles(f, compacted)[0]), true)
	f.Fuzz(func(t *testing.T, b []byte, known bool) {
		if b = bytes.Clone(b); len(b)%3 != 0 {
			rechecksumAll(b) // so that inputs reach the parser
		}
		disk := vfstest.NewMem()
		e := newEnv(t, disk)
		if !known {
			if err := e.journal.Close(); err != nil {
				t.Fatal(err)
			}
			loseJournal(t, disk)
			e = newEnv(t, disk)
		}
		if err := disk.MkdirAll(testDir, 0o755); err != nil {
			t.Fatal(err)
		}
		base := ids.Offset(0)
		if h, _, err := parseSegmentHeader(b); err == nil {
			base = h.base
		}
		overwriteFile(t, disk, offsetName(testDir, base, segmentSuffix), b)
		l, err := e.tryOpen()
		if err != nil {
			if errcode.Of(err) != errcode.StorageFailed {
				t.Fatalf("kind %v: %v", errcode.Of(err), err)
			}
			return
		}
		// A recovered log must be readable and must recover again with the same offsets.
		got, err := readRecords(l, l.Bounds().Start, 1<<20)
		_ = got
		if err != nil && errcode.Of(err) != errcode.CorruptBatch && errcode.Of(err) != errcode.InvalidRecord &&
			errcode.Of(err) != errcode.BatchTooLarge {
			t.Fatalf("read: %v", err)
		}
		before := l.Bounds()
		if err := errors.Join(l.Close(true), e.journal.Close()); err != nil {
			t.Fatal(err)
		}
		l, err = newEnv(t, disk).tryOpen()
		if err != nil {
			t.Fatalf("second Open: %v", err)
		}
		if after := l.Bounds(); after.End != before.End || after.Start != before.Start {
			t.Fatalf("%+v, then %+v", before, after)
		}
	})
}

// rechecksumAll recomputes the header and batch checksums of a segment file, stopping at an invalid batch.
func rechecksumAll(b []byte) {
	if len(b) < segmentHeaderBytes {
		return
	}
	rechecksum(b)
	for rest := b[segmentHeaderBytes:]; ; {
		_, batch, tail, err := recordbatch.Next(rest)
		if err != nil {
			return
		}
		recordbatch.UpdateCRC(batch)
		rest = tail
	}
}

// File positions in each segment of a storedLog. The second batch ends at a sector boundary.
const (
	firstBatchPos  = segmentHeaderBytes
	secondBatchPos = firstBatchPos + 487
	segmentEndPos  = 1024
)

// lostMark stands for the durable mark of a log whose journal was lost.
const lostMark = ids.NoOffset

// storedLog is the disk of a log whose process has crashed. Tests damage it and then open it.
type storedLog struct {
	*vfstest.Mem
	t *testing.T
}

// storedBatch returns the batch of a storedLog that starts at base.
func storedBatch(base ids.Offset) batchSpec {
	return batchSpec{
		records: 2, size: 203 + int(base/2%2), key: "k", epoch: ids.LeaderEpoch(1 + base/4),
		producer: &recordbatch.Producer{ID: 7, BaseSequence: int32(base)},
	}
}

// newStoredLog returns a log with the offsets [0, 12) in three segments. Each has its own leader epoch, and two batches
// of two records with an index entry each. The first two segments are sealed. The journal has the durable mark as it
// was when the log reached the offset mark, as if a power loss had discarded the later ones.
func newStoredLog(t *testing.T, mark ids.Offset) storedLog {
	t.Helper()
	d := storedLog{vfstest.NewMem(), t}
	e := newEnv(t, d.Mem)
	l := e.open()
	var kept journal.Entry
	for base := ids.Offset(0); base < 12; base += 2 {
		if base == 4 || base == 8 {
			rollAndSeal(t, l)
		}
		mustAppend(t, l, storedBatch(base))
		testutil.Must(t, l.Sync())
		if base+2 == mark {
			kept = e.journal.Get(testShard)
		}
	}
	if size := l.Bounds().SizeBytes; size != 3*segmentEndPos {
		t.Fatalf("the log has %d bytes", size)
	}
	testutil.Must(t, errors.Join(l.Close(false), e.journal.Close()))
	if mark == lostMark {
		loseJournal(t, d.Mem)
		return d
	}
	d.setMark(journal.Mark{End: kept.Mark, Segment: kept.MarkSegment, Bytes: kept.MarkBytes, Headers: kept.MarkHeaders})
	return d
}

// newCompactedLog returns a log with the compacted segments [0, 3) and [3, 4), and an empty active segment. The first
// has only the batch at offset 1, which starts epoch 2. It also returns the durable mark from before the first roll.
func newCompactedLog(t *testing.T) (storedLog, journal.Mark) {
	t.Helper()
	d := storedLog{vfstest.NewMem(), t}
	e := newEnv(t, d.Mem, withConfig(enableCompaction))
	l := e.open()
	for _, b := range []batchSpec{{key: "k"}, {key: "a", epoch: 2}, {key: "k", epoch: 2}} {
		mustAppend(t, l, b)
	}
	testutil.Must(t, l.Sync())
	old := e.journal.Get(testShard)
	mustAppend(t, l, batchSpec{key: "k", epoch: 2, size: 800}) // too large to be merged
	rollAndSeal(t, l)
	if res := e.syncAndMaintain(l); res.Compacted != 2 {
		t.Fatalf("%+v", res)
	}
	testutil.Must(t, errors.Join(l.Close(false), e.journal.Close()))
	return d, journal.Mark{End: old.Mark, Segment: old.MarkSegment, Bytes: old.MarkBytes, Headers: old.MarkHeaders}
}

func segmentPath(base ids.Offset) string { return offsetName(testDir, base, segmentSuffix) }

// readsBatches matches the reads of a segment, apart from those of its header.
func readsBatches(base ids.Offset) func(vfstest.Op) bool {
	return func(op vfstest.Op) bool {
		return op.Kind == vfstest.OpRead && op.Path == segmentPath(base) && op.Off > 0
	}
}

func (d storedLog) setMark(m journal.Mark) {
	j := newEnv(d.t, d.Mem).journal
	testutil.Must(d.t, errors.Join(j.RewindMark(testShard, m), j.Close()))
}

func (d storedLog) read(base ids.Offset) []byte { return readFile(d.t, d.Mem, segmentPath(base)) }

func (d storedLog) write(base ids.Offset, b []byte) { overwriteFile(d.t, d.Mem, segmentPath(base), b) }

// resize cuts a segment, or extends it with zeros.
func (d storedLog) resize(base ids.Offset, size int) {
	b := make([]byte, size)
	copy(b, d.read(base))
	d.write(base, b)
}

// flip changes one bit of a file.
func (d storedLog) flip(base ids.Offset, suffix string, pos int) {
	name := offsetName(testDir, base, suffix)
	b := readFile(d.t, d.Mem, name)
	b[pos] ^= 1
	overwriteFile(d.t, d.Mem, name, b)
}

// damageBatch invalidates the checksum of the batch at pos.
func (d storedLog) damageBatch(base ids.Offset, pos int) {
	d.flip(base, segmentSuffix, pos+recordbatch.HeaderSize)
}

// setEpoch changes the leader epoch of the batches at the given positions, which their checksums do not cover.
func (d storedLog) setEpoch(base ids.Offset, epoch int32, positions ...int) {
	b := d.read(base)
	for _, pos := range positions {
		recordbatch.SetLeaderEpoch(b[pos:], epoch)
	}
	d.write(base, b)
}

func (d storedLog) remove(suffix string, bases ...ids.Offset) {
	for _, base := range bases {
		testutil.Must(d.t, d.Remove(offsetName(testDir, base, suffix)))
	}
}

func (d storedLog) exists(base ids.Offset, suffix string) bool {
	_, err := d.Stat(offsetName(testDir, base, suffix))
	return err == nil
}

// wantRejected checks that Open reports corruption at pos in the segment base, and changes no file of the log.
func (d storedLog) wantRejected(base ids.Offset, pos int64, setups ...envOption) {
	d.t.Helper()
	before := goldenFiles(d.t, d.Mem, testDir)
	_, err := newEnv(d.t, d.Mem, setups...).tryOpen()
	var got *CorruptionError
	if !errors.As(err, &got) || got.File != segmentPath(base) || got.Position != pos {
		d.t.Errorf("Open = %v, want corruption at byte %d of segment %d", err, pos, base)
	}
	if !maps.EqualFunc(before, goldenFiles(d.t, d.Mem, testDir), bytes.Equal) {
		d.t.Error("Open changed the files of a log that it rejected")
	}
}

// wantStoredPrefix checks that l holds exactly the batches of a storedLog below end: it serves them and recognizes
// their retries, and it appends the next one.
func wantStoredPrefix(t *testing.T, l *Log, end ids.Offset) {
	t.Helper()
	if b := l.Bounds(); b.Start != 0 || b.End != end {
		t.Fatalf("got %+v, want the offsets [0, %d)", b, end)
	}
	var want [][]byte
	for base := ids.Offset(0); base <= end; base += 2 {
		spec := storedBatch(base)
		batch, _ := spec.build(t)
		recordbatch.SetBaseOffset(batch, int64(base))
		recordbatch.SetLeaderEpoch(batch, int32(spec.epoch))
		want = append(want, batch)
		spec.epoch = storedBatch(end).epoch
		if r := mustAppend(t, l, spec); r.Base != base || r.Duplicate != (base < end) {
			t.Fatalf("sending the batch at %d again: %+v", base, r)
		}
	}
	wantBatches(t, mustReadAll(t, l, 0), want)
}

// recoveryCase damages a storedLog, and states what Open must do with it.
type recoveryCase struct {
	name      string
	mark      ids.Offset
	verifyAll bool
	damage    func(d storedLog)
	want      recoveryCheck
}

type recoveryCheck func(d storedLog, setup envOption)

// opensWith expects a log with the offsets [0, end), and with the given segment files.
func opensWith(end ids.Offset, segments ...ids.Offset) recoveryCheck {
	return func(d storedLog, setup envOption) {
		e := newEnv(d.t, d.Mem, setup)
		l := e.open()
		isFileOf := func(name string, base ids.Offset) bool { return name == segmentPath(base) }
		if got := segmentFiles(d.t, d.Mem); !slices.EqualFunc(got, segments, isFileOf) {
			d.t.Errorf("the segments are %v, want %v", got, segments)
		}
		for _, base := range []ids.Offset{0, 4} {
			if d.exists(base, indexSuffix) && !slices.Contains(segments, base) {
				d.t.Errorf("the index of the removed segment %d is left", base)
			}
		}
		wantStoredPrefix(d.t, l, end)
		_, l = e.restart(l, true, setup)
		wantStoredPrefix(d.t, l, end+2)
	}
}

// opensEmptyAt expects a log without records that continues at offset end.
func opensEmptyAt(end ids.Offset) recoveryCheck {
	return func(d storedLog, setup envOption) {
		b := newEnv(d.t, d.Mem, setup).open().Bounds()
		if files := segmentFiles(d.t, d.Mem); b.Start != end || b.End != end || len(files) > 0 {
			d.t.Errorf("got %+v and the segments %v, want an empty log at %d", b, files, end)
		}
	}
}

// opensWithDamageAt expects a log that ends at end, and in which a read at off fails.
func opensWithDamageAt(off, end ids.Offset) recoveryCheck {
	return func(d storedLog, setup envOption) {
		l := newEnv(d.t, d.Mem, setup).open()
		if _, err := readAll(l, off, 1); !errors.As(err, new(*CorruptionError)) || l.Bounds().End != end {
			d.t.Errorf("got %+v and the read error %v, want the end %d and a CorruptionError", l.Bounds(), err, end)
		}
	}
}

func rejectedAt(base ids.Offset, pos int64) recoveryCheck {
	return func(d storedLog, setup envOption) { d.wantRejected(base, pos, setup) }
}

func runRecoveryCases(t *testing.T, cases []recoveryCase) {
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			d := newStoredLog(t, tc.mark)
			tc.damage(d)
			tc.want(d, withShared(func(s *Shared) { s.VerifyAllOnOpen = tc.verifyAll }))
		})
	}
}

func TestRecoveryScansOnlySegmentsThatMayPassTheMark(t *testing.T) {
	damage := func(d storedLog) { d.damageBatch(4, secondBatchPos) }
	runRecoveryCases(t, []recoveryCase{
		{name: "segment_passes_the_mark", mark: 6, damage: damage, want: opensWith(6, 0, 4)},
		{name: "segment_ends_at_the_mark", mark: 8, damage: damage, want: opensWithDamageAt(6, 12)},
		{name: "lost_journal", mark: lostMark, damage: damage, want: opensWithDamageAt(6, 12)},
		{name: "verify_all", mark: 8, verifyAll: true, damage: damage, want: rejectedAt(4, secondBatchPos)},
	})
}

// The rollback of a failed write is synced together with the header of the next segment, at the latest.
func TestExtraBytesAreAFailedWriteOnlyInTheSegmentOfTheMark(t *testing.T) {
	extend := func(d storedLog) { d.resize(4, segmentEndPos+100) }
	runRecoveryCases(t, []recoveryCase{
		{name: "mark_before_the_roll", mark: 8, damage: extend, want: opensWith(8, 0, 4)},
		{name: "mark_after_the_roll", damage: func(d storedLog) {
			d.setMark(journal.Mark{End: 8, Segment: 8, Bytes: segmentHeaderBytes})
			extend(d)
		}, want: rejectedAt(4, segmentEndPos)},
	})
}

func TestSegmentHeaderMustMatchTheFileName(t *testing.T) {
	d := newStoredLog(t, 12)
	// If this header counted, its range would supersede the two intact segments.
	header := appendSegmentHeader(nil, segmentHeader{base: 1, compacted: true, end: 12})
	d.write(0, append(header, d.read(0)[segmentHeaderBytes:]...))
	d.wantRejected(0, 0)
	if got := inspect(t, d.Mem, InspectOptions{}).Shards[0].Segments; len(got) != 3 {
		t.Errorf("inspection found the segments %+v, want all three", got)
	}
}

// A CorruptionError starts a repair from other replicas, which an I/O error does not justify.
func TestOpenReturnsIOErrorsAsSuch(t *testing.T) {
	on := func(kind vfstest.OpKind, name string) func(vfstest.Op) bool {
		return func(op vfstest.Op) bool { return op.Kind == kind && op.Path == name }
	}
	for name, rule := range map[string]vfstest.Rule{
		"listing":           {Match: on(vfstest.OpReadDir, testDir)},
		"size":              {Match: on(vfstest.OpSize, segmentPath(4))},
		"header":            {Match: on(vfstest.OpRead, segmentPath(4)), Nth: 1},
		"index_rebuild":     {Match: on(vfstest.OpRead, segmentPath(0)), Nth: 2},
		"producer_replay":   {Match: on(vfstest.OpRead, segmentPath(4)), Nth: 2},
		"check_for_zeros":   {Match: on(vfstest.OpRead, segmentPath(8)), Nth: 2},
		"active_index_scan": {Match: on(vfstest.OpRead, segmentPath(4)), Nth: 3},
	} {
		t.Run(name, func(t *testing.T) {
			d := newStoredLog(t, lostMark)
			d.remove(indexSuffix, 0)
			d.remove(producersSuffix, 8)
			d.damageIndexEntries(4)
			d.write(8, make([]byte, segmentEndPos))
			rule.Err = syscall.EIO
			_, err := newEnv(t, vfstest.NewFault(d.Mem, rule)).tryOpen()
			if !errors.Is(err, syscall.EIO) || errors.As(err, new(*CorruptionError)) || !d.exists(8, segmentSuffix) {
				t.Errorf("Open = %v, want EIO and no repair", err)
			}
			wantStoredPrefix(t, newEnv(t, d.Mem).open(), 8)
		})
	}
}

func TestFilesOfADroppedLogAreNotRecovered(t *testing.T) {
	d := newStoredLog(t, 12)
	j := newEnv(t, d.Mem).journal
	testutil.Must(t, errors.Join(j.Drop(testShard), j.Close()))
	if r := inspect(t, d.Mem, InspectOptions{}).Shards[0]; r.End != 0 || len(r.Segments) > 0 {
		t.Errorf("inspection found %+v, want an empty log", r)
	}
}

func TestRecoveryDeletesSegmentsOnlyIfTheStartIsBeyondThem(t *testing.T) {
	startAt := func(off ids.Offset) func(storedLog) {
		return func(d storedLog) {
			j := newEnv(d.t, d.Mem).journal
			testutil.Must(d.t, errors.Join(j.SetStart(testShard, off), j.Close()))
		}
	}
	runRecoveryCases(t, []recoveryCase{
		{name: "beyond_the_end", mark: 12, damage: startAt(13), want: opensEmptyAt(13)},
		{name: "at_the_end", mark: 12, damage: startAt(12), want: func(d storedLog, _ envOption) {
			b := newEnv(d.t, d.Mem).open().Bounds()
			if b.Start != 12 || b.End != 12 || b.Epoch != 3 || len(segmentFiles(d.t, d.Mem)) != 3 {
				d.t.Errorf("got %+v, want the three segments and their last epoch", b)
			}
		}},
	})
}

func TestEveryOffsetHasAnEpochAfterItsBatchWasCompactedAway(t *testing.T) {
	d, _ := newCompactedLog(t)
	d.remove(indexSuffix, 0)
	if l := newEnv(t, d.Mem).open(); l.EpochAt(0) != 0 || l.EpochAt(1) != 2 {
		t.Errorf("the epochs are %d and %d, want the lowest valid one and 2", l.EpochAt(0), l.EpochAt(1))
	}
}

// A follower is reset to offset 0 with an epoch if the leader's log starts inside its first batch.
func TestEmptyLogAtOffsetZeroHasNoEpoch(t *testing.T) {
	for base, want := range map[ids.Offset]ids.LeaderEpoch{0: ids.NoEpoch, 1: 3} {
		l := newEnv(t, vfstest.NewMem()).open()
		testutil.Must(t, l.Reset(StartStateAt(base, 3)))
		if got := l.Bounds().Epoch; got != want {
			t.Errorf("at offset %d, the epoch is %d, want %d", base, got, want)
		}
	}
}

func TestRecoveryKeepsOnlyTheEntriesFilesOfUnsealedSegments(t *testing.T) {
	d := newStoredLog(t, 12)
	for _, base := range []ids.Offset{0, 4, 8} {
		overwriteFile(t, d.Mem, offsetName(testDir, base, entriesSuffix), nil)
	}
	d.remove(indexSuffix, 4) // rebuilding the index seals the segment
	newEnv(t, d.Mem).open()
	for base, want := range map[ids.Offset]bool{0: false, 4: false, 8: true} {
		if got := d.exists(base, entriesSuffix); got != want {
			t.Errorf("segment %d has an entries file: %v, want %v", base, got, want)
		}
	}
}

func TestOnlyASegmentWithoutHeaderAndBatchesIsBlank(t *testing.T) {
	header, zeros := appendSegmentHeader(nil, segmentHeader{}), make([]byte, segmentHeaderBytes)
	for name, tc := range map[string]struct {
		content []byte
		blank   bool
	}{
		"empty":                  {nil, true},
		"zeros":                  {zeros, true},
		"header":                 {header, false},
		"zeros_and_then_a_batch": {slices.Concat(zeros, recordbatch.Empty(0, 1, 0)), false},
	} {
		d := newStoredLog(t, 12)
		d.remove(segmentSuffix, 4, 8)
		d.write(0, tc.content)
		plan, err := PlanSalvage(d.Mem, &inspect(t, d.Mem, InspectOptions{}).Shards[0], 3)
		testutil.Must(t, err)
		if plan.HasFiles() == tc.blank {
			t.Errorf("%s: HasFiles = %v", name, plan.HasFiles())
		}
	}
}
