package log

import (
	"errors"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

// TestBitFlipIsDetected flips a bit in each byte of each segment. Open or Read must report the file and position, and
// must never return or skip a corrupt batch.
func TestBitFlipIsDetected(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, compact := range []bool{false, true} {
		disk, want := multiSegmentLog(t, compact)
		for _, name := range segmentFiles(t, disk) {
			good := readFile(t, disk, name)
			for at := range good {
				bad := append([]byte(nil), good...)
				bad[at] ^= 1 << (at % 8)
				corrupted := copyDisk(t, disk)
				overwriteFile(t, corrupted, name, bad)
				checkCorruptionDetected(t, corrupted, name, int64(at), want)
			}
		}
	}
}

// checkCorruptionDetected checks that opening or reading the log reports corruption in file name, at or shortly
// before byte position at. want holds the original batches.
func checkCorruptionDetected(t *testing.T, disk *vfstest.Mem, name string, at int64, want [][]byte) {
	t.Helper()
	e := newEnv(t, disk)
	l, err := e.tryOpen()
	var got [][]byte
	if err == nil {
		got, err = readAll(l, 0, 700)
		defer l.Close(false)
	}
	var d *CorruptionError
	if !errors.As(err, &d) {
		t.Fatalf("%s: flip at byte %d: got %v after %d of %d batches, want a CorruptionError",
			name, at, err, len(got), len(want))
	}
	if d.File != name {
		t.Fatalf("%s: flip at byte %d is reported in %s", name, at, d.File)
	}
	if d.Position > at {
		t.Fatalf("%s: flip at byte %d is reported too late, at %d: %s", name, at, d.Position, d.Reason)
	}
	if at-d.Position > 1000 {
		t.Fatalf("%s: flip at byte %d is reported too early, at %d: %s", name, at, d.Position, d.Reason)
	}
	wantBatches(t, got, want[:len(got)])
}

func TestBitFlipAfterOpenIsDetected(t *testing.T) {
	testutil.SlowWithRace(t)
	disk, want := multiSegmentLog(t, false)
	for _, name := range segmentFiles(t, disk) {
		good := readFile(t, disk, name)
		for at := segmentHeaderBytes; at < len(good); at++ {
			corrupted := copyDisk(t, disk)
			e := newEnv(t, corrupted)
			l := e.open()
			bad := append([]byte(nil), good...)
			bad[at] ^= 1 << (at % 8)
			overwriteFile(t, corrupted, name, bad)
			got, err := readAll(l, 0, 500)
			var d *CorruptionError
			if !errors.As(err, &d) || d.File != name || d.Position > int64(at) {
				t.Fatalf("%s: flip at byte %d: got %v", name, at, err)
			}
			wantBatches(t, got, want[:len(got)])
			if err := l.Close(false); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestCorruptIndexIsRebuilt(t *testing.T) {
	disk, want := multiSegmentLog(t, false)
	for _, name := range segmentFiles(t, disk) {
		name = strings.TrimSuffix(name, segmentSuffix) + indexSuffix
		good, err := readFileLimited(disk, name, 1<<20)
		if err != nil {
			continue // the active segment has no index file
		}
		for at := 0; at <= len(good); at++ {
			bad := append([]byte(nil), good...)
			if at == len(good) {
				bad = bad[:len(bad)/2] // also test a truncated file
			} else {
				bad[at] ^= 1 << (at % 8)
			}
			corrupted := copyDisk(t, disk)
			overwriteFile(t, corrupted, name, bad)
			e := newEnv(t, corrupted)
			l := e.open()
			wantBatches(t, mustReadAll(t, l, 0), want)
			if err := l.Close(true); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestProducerStateSurvivesCorruptSnapshot(t *testing.T) {
	disk, _ := multiSegmentLog(t, false)
	entries, err := disk.ReadDir(testDir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		if strings.HasSuffix(e.Name, producersSuffix) {
			names = append(names, testDir+"/"+e.Name)
		}
	}
	if len(names) == 0 {
		t.Fatal("no snapshot")
	}
	want := producersOf(t, copyDisk(t, disk))
	for _, name := range names {
		good := readFile(t, disk, name)
		for at := range good {
			bad := append([]byte(nil), good...)
			bad[at] ^= 1 << (at % 8)
			corrupted := copyDisk(t, disk)
			overwriteFile(t, corrupted, name, bad)
			got := producersOf(t, corrupted)
			if len(got) != len(want) || got[0].LastSequence != want[0].LastSequence || got[0].Epoch != want[0].Epoch {
				t.Fatalf("flip at byte %d of %s: %+v, want %+v", at, name, got, want)
			}
		}
	}
}

func producersOf(t testing.TB, disk *vfstest.Mem) []ProducerState {
	t.Helper()
	l := newEnv(t, disk).open()
	var out []ProducerState
	l.Producers(func(p ProducerState) bool { out = append(out, p); return true })
	if err := l.Close(false); err != nil {
		t.Fatal(err)
	}
	return out
}

func TestCorruptionErrorIncludesLocation(t *testing.T) {
	disk, _ := multiSegmentLog(t, false)
	name := segmentFiles(t, disk)[0]
	b := readFile(t, disk, name)
	b[100] ^= 1
	overwriteFile(t, disk, name, b)
	_, err := readAll(newEnv(t, disk).open(), 0, 1000)
	for _, part := range []string{"tenant/ns/stream/0", name, "byte 48", "checksum"} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("error %v does not contain %q", err, part)
		}
	}
}
