package redo

import (
	"bytes"
	"io"
	"os"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const testDir = "shards"

var testShard = ids.ShardID{Topic: ids.TopicID{1, 2, 3}, Partition: 7, Kind: ids.QueueLog}

func newDisk(t testing.TB) *vfstest.Mem {
	disk := vfstest.NewMem()
	testutil.Must(t, disk.MkdirAll(testDir, 0o700))
	testutil.Must(t, disk.SyncDir("."))
	return disk
}

// create returns a Writer whose files each have space for the given number of small rounds.
func create(t testing.TB, fs vfs.FS, rounds int64) *Writer {
	t.Helper()
	w, err := Create(Options{FS: fs, Dir: testDir, MaxBytes: 2 * (rounds + 1) * blockBytes, OnRound: func(int, time.Duration) {}})
	testutil.Must(t, err)
	return w
}

// testEntry returns the nth of a series of adjacent entries.
func testEntry(n int) Entry {
	return Entry{Shard: testShard, Generation: 3, Base: 100, Identity: 9, Position: int64(48 + 20*n), Data: bytes.Repeat([]byte{byte(n + 1)}, 20)}
}

func encode(entries ...Entry) (b []byte) {
	for _, e := range entries {
		b = append(AppendHeader(b, &e, len(e.Data)), e.Data...)
	}
	return b
}

// appendEach writes one round for each of the numbered entries.
func appendEach(t testing.TB, w *Writer, numbers ...int) {
	t.Helper()
	for _, n := range numbers {
		testutil.Must(t, w.Append(encode(testEntry(n))))
	}
}

func load(t testing.TB, fs vfs.FS, want IDs) *Contents {
	t.Helper()
	c, err := Load(fs, testDir, want)
	testutil.Must(t, err)
	return c
}

// numbers returns the numbers of the loaded entries, and fails the test if one has other bytes than were written.
func numbers(t testing.TB, c *Contents) (list []int) {
	t.Helper()
	for _, entries := range c.Logs {
		for _, e := range entries {
			n := int(e.Position-48) / 20
			if !bytes.Equal(encode(e), encode(testEntry(n))) {
				t.Fatalf("loaded %+v", e)
			}
			list = append(list, n)
		}
	}
	return list
}

func expectIntact(t testing.TB, c *Contents, want ...int) {
	t.Helper()
	if got := numbers(t, c); c.Damage != nil || !slices.Equal(got, want) {
		t.Fatalf("loaded the entries %v with the damage %v, want %v", got, c.Damage, want)
	}
}

func read(t testing.TB, fs vfs.FS, name string) []byte {
	t.Helper()
	b, err := readFile(fs, testDir+"/"+name)
	testutil.Must(t, err)
	return b
}

func write(t testing.TB, fs vfs.FS, name string, b []byte) {
	t.Helper()
	f, err := fs.OpenFile(testDir+"/"+name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	testutil.Must(t, err)
	_, err = io.NewOffsetWriter(f, 0).Write(b)
	testutil.Must(t, err)
	testutil.Must(t, f.Close())
}
