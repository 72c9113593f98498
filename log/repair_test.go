package log

import (
	"errors"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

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
