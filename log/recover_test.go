package log

import (
	"bytes"
	"errors"
	"strings"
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
	// Inspect would skip testDir, whose name is not a topic ID, so run the inspection directly.
	view, err := journal.Load(disk, testData+"/journal")
	if err != nil {
		t.Fatal(err)
	}
	r := &inspectResult{Report: &Report{Shards: make([]ShardReport, 1)}}
	in := &inspection{fs: disk, view: view, opts: opts, report: r.Report, shards: []shardDir{{testShard, testDir}}}
	if err := in.run(); err != nil {
		t.Fatal(err)
	}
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
