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
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
)

// writeGoldenData writes the data directory stored in testdata/format/v2, which has every kind of file.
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
	const goldenDir = "testdata/format/v2"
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
		name = strings.Replace(filepath.ToSlash(name), "data/shards/topic", testTopicDir, 1)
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

// withLaterFormat increments a byte in the header of a file, and updates the header's checksum.
func withLaterFormat(name string, b []byte, at int) []byte {
	b = bytes.Clone(b)
	b[at]++
	switch path.Ext(name) {
	case segmentSuffix:
		rechecksum(b)
	case producersSuffix:
		binary.BigEndian.PutUint32(b[24:], snapshotCRC(b))
	case ".journal":
		binary.BigEndian.PutUint32(b[36:], crc32.Checksum(b[:36], castagnoli))
	}
	return b
}

// Every header has its version and its flags at these positions.
const versionByte, flagsByte = 9, 10

func TestLaterFormatsAreRejectedUnchanged(t *testing.T) {
	disk := vfstest.NewMem()
	writeGoldenData(t, disk)
	removeCheckpoints(t, disk) // a checkpoint replaces the producer snapshots
	for _, suffix := range []string{segmentSuffix, producersSuffix, ".journal"} {
		for _, at := range []int{versionByte, flagsByte} {
			later := copyDisk(t, disk)
			for name, b := range goldenFiles(t, later, testData) {
				if path.Ext(name) == suffix {
					b = withLaterFormat(name, b, at)
				}
				overwriteFile(t, later, name, b)
				name = strings.Replace(name, "topic", testShard.Topic.String(), 1) // where Inspect finds it
				testutil.Must(t, later.MkdirAll(path.Dir(name), 0o755))
				overwriteFile(t, later, name, b)
			}
			before := goldenFiles(t, later, testData)
			_, err := Inspect(later, testData, InspectOptions{VerifyAll: true}, nil) // a repair starts from its report
			testutil.ExpectNewerFormat(t, err)
			if suffix == ".journal" {
				_, err = journal.Open(later, testData+"/journal", journal.Options{})
			} else {
				_, err = newEnv(t, later).tryOpen()
			}
			testutil.ExpectNewerFormat(t, err)
			if !maps.EqualFunc(before, goldenFiles(t, later, testData), bytes.Equal) {
				t.Errorf("%s, byte %d: files have changed", suffix, at)
			}
		}
	}
}

func TestDerivedFilesOfALaterFormatAreRebuilt(t *testing.T) {
	disk := vfstest.NewMem()
	writeGoldenData(t, disk)
	for name, b := range goldenFiles(t, disk, testData) {
		if path.Ext(name) == indexSuffix || isCheckpointFile(name) {
			later := copyDisk(t, disk)
			overwriteFile(t, later, name, withLaterFormat(name, b, versionByte))
			if got := mustReadRecords(t, newEnv(t, later).open(), 1); len(got) == 0 {
				t.Errorf("%s: nothing can be read", name)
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

func TestSegmentHeaderFormat(t *testing.T) {
	want := segmentHeader{base: 11, created: 12, compacted: true, end: 14, cleanEnd: 13}
	got, _, err := parseSegmentHeader(testutil.Fixture(t, "segment-header", appendSegmentHeader(nil, want)))
	testutil.ExpectDecoded(t, want, got, err)
}

func TestTransactionMarkerFormat(t *testing.T) {
	for name, commit := range map[string]bool{"commit-marker": true, "abort-marker": false} {
		want := recordbatch.Marker{
			ProducerID: 11, ProducerEpoch: 12, CoordinatorEpoch: 13, Commit: commit, First: 14, Stable: 15,
		}
		written, err := want.Build(16)
		testutil.Must(t, err)
		h, batch, _, err := recordbatch.Next(testutil.Fixture(t, name, written))
		got, _ := recordbatch.ParseMarker(&h, batch)
		testutil.ExpectDecoded(t, want, got, err)
	}
}

func TestProducerSnapshotFormat(t *testing.T) {
	want, got := newProducerTable(1, 1), newProducerTable(1, 1)
	want.generationStarts = 11
	p := want.insert(12, 13)
	p.lastWrite, p.lastSeq, p.coordinatorEpoch, p.txnStart = 14, 15, 16, 17
	p.addBatch(batchMetadata{first: 18, last: 19, base: 20, timestamp: 21}, 1)
	off, err := got.loadSnapshot(testutil.Fixture(t, "producers", want.appendSnapshot(nil, 22)))
	testutil.ExpectDecoded(t, ids.Offset(22), off, err)
	fields := func(table *producerTable) []any {
		p := table.lru.Front()
		return []any{
			table.generationStarts, p.id, p.epoch, p.lastWrite, p.lastSeq, p.coordinatorEpoch, p.txnStart, p.recent,
		}
	}
	testutil.ExpectDecoded(t, fields(want), fields(got), nil)
}

func pinnedIndex() (indexHeader, []indexEntry) {
	head := indexHeader{
		identity: 11, base: 100, end: 200, fileBytes: 5000, maxTimestamp: 900, firstTimestamp: 700, blockCRC: 12,
		prefixCRC: 13, entries: 2, epochs: epochTable{{epoch: 14, offset: 100}, {epoch: 15, offset: 150}},
		hasAborted: true, aborted: []AbortedTransaction{{ProducerID: 16, First: 110, Marker: 130, Stable: 120}},
	}
	return head, []indexEntry{
		{pos: segmentHeaderBytes, maxTimestampBefore: noTimestamp},
		{rel: 17, pos: 4000, prevBlockCRC: 18, maxTimestampBefore: 800},
	}
}

func expectPinnedIndex(t *testing.T, got indexHeader, x *index) {
	t.Helper()
	head, entries := pinnedIndex()
	got.entryCRC, got.aborted = 0, x.abortedView()
	testutil.ExpectDecoded(t, []any{head, entries}, []any{got, x.view()}, nil)
}

func TestIndexAndEntriesFormats(t *testing.T) {
	head, entries := pinnedIndex()
	got, x, err := parseIndex(testutil.Fixture(t, "index", appendIndexFile(nil, head, entries)), 0, 0)
	testutil.Must(t, err)
	expectPinnedIndex(t, got, x)

	disk := vfstest.NewMem()
	written, chain := encodeEntries(entries, 0)
	overwriteFile(t, disk, "entries", testutil.Fixture(t, "entries", written))
	f, err := disk.OpenFile("entries", os.O_RDONLY, 0)
	testutil.Must(t, err)
	defer f.Close()
	list, _, err := readEntries(f, 0, len(entries), chain)
	testutil.ExpectDecoded(t, entries, list, err)
}

func TestCheckpointFormat(t *testing.T) {
	head, entries := pinnedIndex()
	_, x, err := parseIndex(appendIndexFile(nil, head, entries), 0, 0)
	testutil.Must(t, err)
	ended, snapshot := []endedTransaction{{marker: 130, stableBefore: 105, restored: true}}, []byte("producers")
	written := encodeCheckpoint(head, x.entries.Load(), ended, snapshot)
	got, err := parseCheckpoint(testutil.Fixture(t, "checkpoint", written))
	testutil.Must(t, err)
	expectPinnedIndex(t, got.head, got.index)
	testutil.ExpectDecoded(t, []any{ended, snapshot}, []any{got.ended, got.snapshot}, nil)

	// These checkpoints omit the entries that are in the entries file.
	files := removeCheckpoints(t, transactionalLog(t))
	for name, b := range files {
		testutil.Fixture(t, "transactional/"+path.Base(name), b)
	}
	if len(files) != checkpointSlots+1 {
		t.Errorf("the log has %d checkpoint and entries files", len(files))
	}
}
