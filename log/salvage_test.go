package log

import (
	"bytes"
	"fmt"
	"math/rand/v2"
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
