package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// salvage repairs the log written by multiSegmentLog.
func salvage(t *testing.T, disk *vfstest.Mem, beforeApply func()) *Salvage {
	t.Helper()
	const lastEpoch = 3
	s, err := PlanSalvage(disk, &inspect(t, disk, InspectOptions{VerifyAll: true}).Shards[0], lastEpoch)
	if err != nil {
		t.Fatal(err)
	}
	j := newEnv(t, disk).journal
	beforeApply()
	if err := s.Apply(j, func(string) error { return nil }); err != nil {
		t.Fatal(err)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	return s
}

// checkSalvaged checks that the log is clean and holds exactly the original batches outside lost. It returns the
// number of batches lost.
func checkSalvaged(t *testing.T, disk *vfstest.Mem, original [][]byte, lost []OffsetRange) int {
	t.Helper()
	header := func(b []byte) recordbatch.Header { h, _ := recordbatch.ParseHeader(b); return h }
	last := header(original[len(original)-1])
	r := inspect(t, disk, InspectOptions{VerifyAll: true}).Shards[0]
	if r.Verdict != Clean || int64(r.End) != last.NextOffset() || int32(r.Epoch) > last.LeaderEpoch {
		t.Fatalf("got %+v, want a clean log with the original end", r)
	}
	want := slices.DeleteFunc(slices.Clone(original), func(b []byte) bool {
		base := ids.Offset(header(b).BaseOffset)
		return slices.ContainsFunc(lost, func(l OffsetRange) bool { return l.Start <= base && base < l.End })
	})
	l := newEnv(t, disk).open()
	got := slices.DeleteFunc(mustReadAll(t, l, r.Start), func(b []byte) bool { return header(b).ProducerID < 0 })
	if !slices.EqualFunc(got, want, func(a, b []byte) bool { // a corrupt leader epoch cannot be restored exactly
		return bytes.Equal(a[:12], b[:12]) && bytes.Equal(a[16:], b[16:])
	}) {
		t.Fatalf("got %d batches, want the %d outside %v", len(got), len(want), lost)
	}
	return len(original) - len(want)
}

func TestSalvageKeepsEveryIntactBatch(t *testing.T) {
	step := shortOr(29, 3)
	if testutil.RaceEnabled {
		step = 97
	}
	for _, compact := range []bool{false, true} {
		intact, original := multiSegmentLog(t, compact)
		for i, name := range segmentFiles(t, intact) {
			content := readFile(t, intact, name)
			for at := 0; at < len(content); at += step {
				t.Run(fmt.Sprintf("compact=%t/segment=%d/byte=%d", compact, i, at), func(t *testing.T) {
					flipped := slices.Clone(content)
					flipped[at] ^= 0x40
					for _, damaged := range [][]byte{flipped, content[:at]} {
						disk := copyDisk(t, intact)
						overwriteFile(t, disk, name, damaged)
						n := checkSalvaged(t, disk, original, salvage(t, disk, func() {}).Lost)
						if len(damaged) == len(content) && n > 1 {
							t.Errorf("one flipped bit lost %d batches", n)
						}
					}
				})
			}
		}
	}
}

func TestCompactedSegmentCutAtBatchBoundaryIsDetected(t *testing.T) {
	disk, original := multiSegmentLog(t, true)
	files := segmentFiles(t, disk)
	name := files[len(files)-2]
	overwriteFile(t, disk, name, readFile(t, disk, name)[:segmentHeaderBytes])
	if got := inspect(t, disk, InspectOptions{}).Shards[0].Verdict; got != WouldRefuse {
		t.Fatalf("got verdict %v", got)
	}
	checkSalvaged(t, disk, original, salvage(t, disk, func() {}).Lost)
}

func TestInterruptedSalvageCanBeRepeated(t *testing.T) {
	intact, original := multiSegmentLog(t, false)
	for _, name := range segmentFiles(t, intact) {
		b := readFile(t, intact, name)
		b[segmentHeaderBytes+recordbatch.HeaderSize] ^= 1
		overwriteFile(t, intact, name, b)
	}
	disk, rnd := copyDisk(t, intact), rand.New(rand.NewPCG(1, 1))
	var mu sync.Mutex
	var crashes []*vfstest.Mem
	plan := salvage(t, disk, func() {
		disk.SetHook(func(vfstest.Op) {
			mu.Lock()
			defer mu.Unlock()
			crashes = append(crashes, disk.CrashImage(rnd))
		})
	})
	for _, crashed := range crashes {
		salvage(t, crashed, func() {})
		checkSalvaged(t, crashed, original, plan.Lost)
	}
}

// A negative epoch is damage, so it is no evidence that the epochs before it are too high.
func TestSalvageKeepsEpochsBeforeANegativeOne(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := e.open()
	var lastPos int64
	for epoch := range ids.LeaderEpoch(3) {
		lastPos = l.Bounds().SizeBytes
		mustAppend(t, l, batchSpec{epoch: epoch + 1})
	}
	closeAll(t, e, l)
	name := segmentFiles(t, disk)[0]
	b := readFile(t, disk, name)
	recordbatch.SetLeaderEpoch(b[lastPos:], -5)
	overwriteFile(t, disk, name, b)

	salvage(t, disk, func() {})
	l = newEnv(t, disk).open()
	got, want := []ids.LeaderEpoch{l.EpochAt(0), l.EpochAt(1), l.EpochAt(2)}, []ids.LeaderEpoch{1, 2, 2}
	if !slices.Equal(got, want) {
		t.Errorf("the epochs are %v, want %v", got, want)
	}
}

func planSalvage(t *testing.T, disk *vfstest.Mem) *Salvage {
	t.Helper()
	s, err := PlanSalvage(disk, &inspect(t, disk, InspectOptions{VerifyAll: true}).Shards[0], 3)
	testutil.Must(t, err)
	return s
}

// applySalvage applies s and returns the base offsets of the segments that it has offered for quarantine.
func applySalvage(t *testing.T, disk *vfstest.Mem, s *Salvage) (preserved []ids.Offset) {
	t.Helper()
	j := newEnv(t, disk).journal
	testutil.Must(t, s.Apply(j, func(file string) error {
		base, _ := parseOffsetName(path.Base(file), segmentSuffix)
		preserved = append(preserved, base)
		return nil
	}))
	testutil.Must(t, j.Close())
	return preserved
}

func (d storedLog) setStart(start ids.Offset) {
	j := newEnv(d.t, d.Mem).journal
	testutil.Must(d.t, errors.Join(j.SetStart(testShard, start), j.Close()))
}

func (d storedLog) setBaseOffset(base ids.Offset, pos int, to uint64) {
	b := d.read(base)
	binary.BigEndian.PutUint64(b[pos:], to)
	d.write(base, b)
}

func TestSalvageReportsWhatItLosesAndReplacesOnlyDamagedSegments(t *testing.T) {
	for _, tc := range []struct {
		name            string
		mark            ids.Offset
		damage          func(storedLog)
		lost, preserved string
		unknownTail     bool
		want            string
	}{
		{"intact", 12, func(storedLog) {}, "[]", "[]", false, storedLayout},
		{
			"one batch", 12, func(d storedLog) { d.damageBatch(4, firstBatchPos) },
			"[{4 6}]", "[4]", false, "0-2 2-4 (4-6) 6-8 8-10 10-12",
		},
		{
			"adjacent batches", 12, func(d storedLog) { d.damageBatch(0, secondBatchPos); d.damageBatch(4, firstBatchPos) },
			"[{2 6}]", "[0 4]", false, "0-2 (2-4) (4-6) 6-8 8-10 10-12",
		},
		{
			"separate batches", 12, func(d storedLog) { d.damageBatch(0, firstBatchPos); d.damageBatch(4, firstBatchPos) },
			"[{0 2} {4 6}]", "[0 4]", false, "(0-2) 2-4 (4-6) 6-8 8-10 10-12",
		},
		{
			"whole segment", 12, func(d storedLog) { d.resize(4, firstBatchPos) },
			"[{4 8}]", "[4]", false, "0-2 2-4 (4-8) 8-10 10-12",
		},
		{"header", 12, func(d storedLog) { d.flip(4, segmentSuffix, 20) }, "[]", "[4]", false, storedLayout},
		{
			"raised base offset", 12, func(d storedLog) { d.setBaseOffset(4, firstBatchPos, 5) },
			"[{4 6}]", "[4]", false, "0-2 2-4 (4-6) 6-8 8-10 10-12",
		},
		{
			"base offset that overlaps the next segment", 12,
			func(d storedLog) { d.damageBatch(4, firstBatchPos); d.setBaseOffset(4, secondBatchPos, 7) },
			"[{4 8}]", "[4]", false, "0-2 2-4 (4-8) 8-10 10-12",
		},
		{ // Inspect attributes the gap to the segment before it.
			"missing segment", 12, func(d storedLog) { d.remove(segmentSuffix, 4) },
			"[{4 8}]", "[0]", false, "0-2 2-4 (4-8) 8-10 10-12",
		},
		{
			"blank segments", 12, func(d storedLog) { d.resize(4, 0); d.resize(8, 0) },
			"[{4 12}]", "[]", false, "0-2 2-4 (4-12)",
		},
		{
			"missing oldest segment", 12, func(d storedLog) { d.remove(segmentSuffix, 0) },
			"[{0 4}]", "[]", false, "4-6 6-8 8-10 10-12",
		},
		{
			"deleted oldest segment", 12, func(d storedLog) { d.setStart(4); d.remove(segmentSuffix, 0) },
			"[]", "[]", false, "4-6 6-8 8-10 10-12",
		},
		{
			"oldest segment without a journal", lostMark, func(d storedLog) { d.remove(segmentSuffix, 0) },
			"[]", "[]", false, "4-6 6-8 8-10 10-12",
		},
		{"all segments", 12, func(d storedLog) { d.remove(segmentSuffix, 0, 4, 8) }, "[{0 12}]", "[]", false, "(0-12)"},
		{
			"all segments of an empty log", 12, func(d storedLog) { d.setStart(12); d.remove(segmentSuffix, 0, 4, 8) },
			"[]", "[]", false, "",
		},
		{
			"synced tail", 12, func(d storedLog) { d.damageBatch(8, secondBatchPos) },
			"[{10 12}]", "[8]", false, "0-2 2-4 4-6 6-8 8-10 (10-12)",
		},
		{
			"tail after the mark", 10, func(d storedLog) { d.damageBatch(8, secondBatchPos) },
			"[]", "[8]", true, "0-2 2-4 4-6 6-8 8-10",
		},
		{
			"tail in a segment after the mark", 6, func(d storedLog) { d.damageBatch(8, secondBatchPos) },
			"[]", "[8]", true, "0-2 2-4 4-6 6-8 8-10",
		},
		{
			"tail without a mark", lostMark, func(d storedLog) { d.damageBatch(8, secondBatchPos) },
			"[]", "[8]", true, "0-2 2-4 4-6 6-8 8-10",
		},
		{
			"tail before the missing segment of the mark", 10,
			func(d storedLog) { d.damageBatch(4, secondBatchPos); d.remove(segmentSuffix, 8) },
			"[{6 10}]", "[4]", false, "0-2 2-4 4-6 (6-10)",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newStoredLog(t, tc.mark)
			tc.damage(d)
			s := planSalvage(t, d.Mem)
			if got := fmt.Sprint(s.Lost); got != tc.lost || s.UnknownTail != tc.unknownTail {
				t.Errorf("the operator is asked to accept the loss of %s and of an unknown tail=%t, want %s and %t",
					got, s.UnknownTail, tc.lost, tc.unknownTail)
			}
			hasFiles := len(segmentFiles(t, d.Mem)) > 0
			if _, used := s.ProducerIDs[7]; s.HasFiles() != hasFiles || used != hasFiles {
				t.Errorf("has files=%t, with the producer IDs %v", s.HasFiles(), s.ProducerIDs)
			}
			if got := fmt.Sprint(applySalvage(t, d.Mem, s)); got != tc.preserved {
				t.Errorf("the segments %s were quarantined, want %s", got, tc.preserved)
			}
			if l := wantLayout(t, worstCaseCrash(d.Mem), tc.want); l.Bounds().End != s.End {
				t.Errorf("the log ends at %d, but the plan said %d", l.Bounds().End, s.End)
			}
		})
	}
}

func TestSalvageCountsGapsOfACompactedSegmentAsLostOnlyBesideDamage(t *testing.T) {
	for _, tc := range []struct {
		name       string
		damage     func(storedLog)
		lost, want string
	}{
		{"intact", func(storedLog) {}, "[]", "1-2 3-4 5-6 6-7 7-8"},
		{"batch", func(d storedLog) { d.damageBatch(0, batchPos(1)) }, "[{2 5}]", "1-2 (2-5) 5-6 6-7 7-8"},
		{"last batch", func(d storedLog) { d.damageBatch(0, batchPos(3)) }, "[{6 7}]", "1-2 3-4 5-6 (6-7) 7-8"},
		{"lowered offset", func(d storedLog) { d.setBaseOffset(0, batchPos(2), 2) }, "[{4 6}]", "1-2 3-4 (4-6) 6-7 7-8"},
		{
			"highest offset", func(d storedLog) { d.setBaseOffset(0, batchPos(2), math.MaxInt64) },
			"[{4 6}]", "1-2 3-4 (4-6) 6-7 7-8",
		},
		{"cut", func(d storedLog) { d.resize(0, batchPos(2)) }, "[{4 7}]", "1-2 3-4 (4-7) 7-8"},
		{
			"last batch without an index", func(d storedLog) { d.damageBatch(0, batchPos(3)); d.remove(indexSuffix, 0) },
			"[{6 7}]", "1-2 3-4 5-6 (6-7) 7-8",
		},
		{
			"offset beyond the last segment",
			func(d storedLog) { d.setBaseOffset(0, batchPos(3), 7); d.remove(segmentSuffix, 7) },
			"[{6 8}]", "1-2 3-4 5-6 (6-7) (7-8)",
		},
		{
			"header", func(d storedLog) { d.flip(0, segmentSuffix, 20) },
			"[{0 1} {2 3} {4 5}]", "(0-1) 1-2 (2-3) 3-4 (4-5) 5-6 6-7 7-8",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := keyedLog(t, "aabbccd", 4096, true)
			tc.damage(d)
			s := planSalvage(t, d.Mem)
			if got := fmt.Sprint(s.Lost); got != tc.lost || len(s.ProducerIDs) > 0 {
				t.Errorf("loses %s and has the producer IDs %v, want %s and none", got, s.ProducerIDs, tc.lost)
			}
			applySalvage(t, d.Mem, s)
			wantLayout(t, d.Mem, tc.want)
		})
	}
}

func TestSalvageChangesOnlyTheEpochsThatAreCorrupt(t *testing.T) {
	for _, tc := range []struct {
		name   string
		damage func(storedLog)
		want   string
	}{
		{"gap", func(d storedLog) { d.damageBatch(4, firstBatchPos) }, "[1 1 1 2 3 3]"},
		{"gap after one batch", func(d storedLog) { d.damageBatch(4, secondBatchPos) }, "[1 1 2 2 3 3]"},
		{"above a later one", func(d storedLog) { d.setEpoch(4, 3, firstBatchPos) }, "[1 1 1 2 3 3]"},
		{"above the shard's", func(d storedLog) { d.setEpoch(8, 4, secondBatchPos) }, "[1 1 2 2 3 3]"},
		{
			"two that agree", func(d storedLog) { d.setEpoch(8, 4, firstBatchPos, secondBatchPos) },
			"[1 1 2 2 4 4]",
		},
		{"too low", func(d storedLog) { d.setEpoch(8, 1, firstBatchPos) }, "[1 1 2 2 2 3]"},
		{"two too low", func(d storedLog) { d.setEpoch(8, 1, firstBatchPos, secondBatchPos) }, "[1 1 2 2 2 2]"},
	} {
		d := newStoredLog(t, 12)
		tc.damage(d)
		applySalvage(t, d.Mem, planSalvage(t, d.Mem))
		var epochs []int32
		for _, b := range mustReadAll(t, newEnv(t, d.Mem).open(), 0) {
			h, _ := recordbatch.ParseHeader(b)
			epochs = append(epochs, h.LeaderEpoch)
		}
		if got := fmt.Sprint(epochs); got != tc.want {
			t.Errorf("%s: the epochs are %s, want %s; followers truncate by them", tc.name, got, tc.want)
		}
	}
}

func TestSalvageDiscardsAHighEpochOnlyInADamagedSegment(t *testing.T) {
	d := keyedLog(t, "abc", 4096, false)
	d.setEpoch(0, 2, batchPos(0))
	s := planSalvage(t, d.Mem)
	if replaced := applySalvage(t, d.Mem, s); s.Epoch != 0 || !slices.Equal(replaced, []ids.Offset{0}) {
		t.Errorf("one corrupt epoch has raised the log's to %d, and replaced the segments %v", s.Epoch, replaced)
	}

	// The metadata is older than the log, which the caller recognizes by the epoch.
	e := newEnv(t, d.Mem)
	l := e.open()
	mustAppend(t, l, batchSpec{epoch: 9})
	closeAll(t, e, l)
	if got := planSalvage(t, d.Mem).Epoch; got != 9 {
		t.Errorf("the epoch of an intact batch has changed from 9 to %d", got)
	}
}

// mergedLog returns a storedLog whose compaction was interrupted after it had merged the first two segments, but
// before it had deleted the second.
func mergedLog(t *testing.T) storedLog {
	t.Helper()
	d := newStoredLog(t, 12)
	input := d.read(4)
	e := newEnv(t, d.Mem, withConfig(func(c *Config) { c.Compact = true }))
	l := e.open()
	e.syncAndMaintain(l)
	closeAll(t, e, l)
	if d.exists(4, segmentSuffix) {
		t.Fatal("the segments were not merged")
	}
	d.write(4, input)
	return d
}

func TestSalvageIgnoresTheInputsOfAnInterruptedCompaction(t *testing.T) {
	d := mergedLog(t)
	d.damageBatch(8, firstBatchPos)
	if s := planSalvage(t, d.Mem); fmt.Sprint(s.Lost, applySalvage(t, d.Mem, s)) != "[{8 10}] [8]" {
		t.Errorf("loses %v, want only the damaged batch, and only its segment replaced", s.Lost)
	}
}
