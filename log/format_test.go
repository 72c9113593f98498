package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"maps"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
)

// writeGoldenData writes the data directory stored in testdata/v2, which has every kind of file.
func writeGoldenData(t testing.TB, fs vfs.FS) {
	t.Helper()
	e := newEnv(t, fs, withConfig(func(c *Config) { c.SegmentBytes, c.Compact, c.IndexIntervalBytes = 700, true, 200 }))
	l := e.open()
	for i := range 9 {
		in := keyedBatch(t, recordbatch.BuilderOptions{
			Producer: &recordbatch.Producer{ID: 11, BaseSequence: int32(i * 2)},
		}, int64(5000+i),
			string(rune('a'+i%4)), strings.Repeat("v", 60+i), string(rune('x'+i%2)), "w")
		in.Epoch = ids.LeaderEpoch(i / 3)
		if _, err := l.Append(in); err != nil {
			t.Fatal(err)
		}
		if i == 5 {
			e.syncAndMaintain(l)
		}
	}
	err := errors.Join(l.Sync(), l.sealPending(), l.AdvanceStart(1), e.journal.SetCommit(testShard, 6),
		l.Close(true), e.journal.MarkCleanShutdown(), e.journal.Close())
	if err != nil {
		t.Fatal(err)
	}
}

// goldenFiles returns the contents of all files under dir, keyed by path.
func goldenFiles(t testing.TB, fs vfs.FS, dir string) map[string][]byte {
	t.Helper()
	out := map[string][]byte{}
	entries, err := fs.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range entries {
		name := dir + "/" + f.Name
		if !f.IsDir {
			out[name] = readFile(t, fs, name)
			continue
		}
		for k, v := range goldenFiles(t, fs, name) {
			out[k] = v
		}
	}
	return out
}

// TestFormats opens stored files, and checks that the current code writes the same bytes.
// Never regenerate them: a format change needs a new version, as described in FORMAT.md.
func TestFormats(t *testing.T) {
	const goldenDir = "testdata/v2"
	disk := vfstest.NewMem()
	writeGoldenData(t, disk)
	now := goldenFiles(t, disk, testData)
	// These files were added later, and are optional. TestCheckpointFormat has them.
	maps.DeleteFunc(now, func(name string, _ []byte) bool { return isCheckpointFile(name) })
	kept := vfstest.NewMem()
	found := 0
	err := filepath.WalkDir(goldenDir, func(file string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name, err := filepath.Rel(goldenDir, file)
		if err != nil {
			return err
		}
		name = filepath.ToSlash(name)
		b, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		found++
		if !bytes.Equal(now[name], b) {
			t.Errorf("%s is written differently now: %d bytes, were %d", name, len(now[name]), len(b))
		}
		if err := kept.MkdirAll(path.Dir(name), 0o755); err != nil {
			return err
		}
		overwriteFile(t, kept, name, b)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if found != len(now) || found < 6 {
		t.Errorf("testdata has %d files, but %d were written", found, len(now))
	}
	e := newEnv(t, kept)
	if !e.journal.ConsumeCleanShutdown() {
		t.Error("clean shutdown was not detected")
	}
	entry := e.journal.Get(testShard)
	if entry.Start != 1 || entry.Commit != 6 || entry.Mark != 18 {
		t.Errorf("%+v", entry)
	}
	l := e.open()
	if r, err := recoverLog(l.recoveryInput()); err != nil || r.producersRebuilt || r.producers.len() != 1 {
		t.Errorf("the producer snapshot was not loaded (error: %v)", err)
	}
	b := l.Bounds()
	if b.Start != 1 || b.End != 18 || b.DurableEnd != 18 || b.Epoch != 2 {
		t.Errorf("%+v", b)
	}
	want := newEnv(t, disk).open()
	if diff := cmp.Diff(mustReadRecords(t, want, 1), mustReadRecords(t, l, 1)); diff != "" {
		t.Errorf("records (-now +kept):\n%s", diff)
	}
	if at, off := l.EndOfEpoch(1); at != 1 || off != 12 {
		t.Errorf("epoch 1 ends at %d (epoch %d)", off, at)
	}
	compacted := false
	for _, s := range l.view.Load().segments {
		compacted = compacted || s.compacted
	}
	if !compacted {
		t.Error("testdata has no compacted segment")
	}
}

// Open rejects a segment or journal with a newer version, and rebuilds such an index or snapshot.
func TestNewerFormatVersions(t *testing.T) {
	disk := vfstest.NewMem()
	writeGoldenData(t, disk)
	for name, b := range goldenFiles(t, disk, testData) {
		newer := bytes.Clone(b)
		newer[9]++ // every format has its version here
		if path.Ext(name) == segmentSuffix {
			rechecksum(newer)
		}
		corrupted := copyDisk(t, disk)
		overwriteFile(t, corrupted, name, newer)
		switch path.Ext(name) {
		case segmentSuffix:
			_, err := newEnv(t, corrupted).tryOpen()
			var d *CorruptionError
			if !errors.As(err, &d) || d.File != name || !strings.Contains(err.Error(), "version") {
				t.Errorf("%s: %v", name, err)
			}
		case indexSuffix, producersSuffix, entriesSuffix, ".0", ".1": // these can be rebuilt
			l := newEnv(t, corrupted).open()
			if got := mustReadRecords(t, l, 1); len(got) == 0 {
				t.Errorf("%s: nothing can be read", name)
			}
		default:
			if _, err := journal.Open(corrupted, testData+"/journal", journal.Options{}); err == nil ||
				!strings.Contains(err.Error(), "version") {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

func TestOlderFormatsAreRejectedUnchanged(t *testing.T) {
	disk := vfstest.NewMem()
	writeGoldenData(t, disk)
	removeCheckpoints(t, disk) // older builds have none
	for _, suffix := range []string{producersSuffix, ".journal"} {
		old := copyDisk(t, disk)
		for name, b := range goldenFiles(t, old, testData) {
			if path.Ext(name) == suffix {
				b[9]--
				if suffix == producersSuffix {
					binary.BigEndian.PutUint32(b[24:], snapshotCRC(b))
				} else {
					binary.BigEndian.PutUint32(b[36:], crc32.Checksum(b[:36], castagnoli))
				}
				overwriteFile(t, old, name, b)
			}
		}
		var err error
		before := goldenFiles(t, old, testData)
		if suffix == producersSuffix {
			_, err = newEnv(t, old).tryOpen()
		} else {
			_, err = journal.Open(old, testData+"/journal", journal.Options{})
		}
		if err == nil || !strings.Contains(err.Error(), "docs/guides/upgrade.md") {
			t.Errorf("%s: got %v, want an error that names the remedy", suffix, err)
		}
		after := goldenFiles(t, old, testData)
		for name, b := range before {
			if !bytes.Equal(after[name], b) {
				t.Errorf("%s: %s has changed", suffix, name)
			}
		}
	}
}
