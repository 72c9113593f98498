package journal

import (
	"errors"
	"io"
	"os"
	"slices"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func TestOpenRemovesOnlyTheLeftoversOfARewrite(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{RewriteBytes: 1})
	first, err := readFile(disk, fileName(dir, 1))
	testutil.Must(t, errors.Join(err, j.SetStart(shard(1), 5), j.MarkCleanShutdown(), j.Close()))
	foreign := []string{dir + "/00000000000000000099", dir + "/0000000000000000009x.journal", dir + "/99.journal"}
	for _, name := range append(foreign, fileName(dir, 1), fileName(dir, 98)+".tmp") {
		overwriteFile(t, disk, name, first)
	}
	j = open(t, disk, Options{})
	expectEntry(t, j.Get(shard(1)), Entry{MarkKnown: true, Start: 5, StartEpoch: -1})
	want := append([]string{fileName(dir, j.Synced().File)}, foreign...)
	if got := listFiles(t, disk); !slices.Equal(got, want) {
		t.Errorf("got files %v, want %v", got, want)
	}
}

// A journal that is reported as damaged gets replaced, whereas one of another release needs that release.
func TestJournalOfAnotherReleaseIsNotReportedAsDamaged(t *testing.T) {
	for name, tc := range map[string]struct {
		at    int
		value byte
		want  error
	}{
		"same_version":   {9, formatVersion, nil},
		"later_version":  {9, formatVersion + 1, ErrVersion},
		"older_version":  {9, formatVersion - 1, ErrOldFormat},
		"unknown_record": {headerBytes + 6, 99, ErrVersion},
		"removed_record": {headerBytes + 6, byte(kindObsolete), ErrOldFormat},
	} {
		t.Run(name, func(t *testing.T) {
			disk := newDisk(t)
			testutil.Must(t, open(t, disk, Options{}).SetMarker(shard(1), Marker{End: 5}, false))
			b, err := readFile(disk, newestFile(t, disk))
			testutil.Must(t, err)
			b[tc.at] = tc.value
			rechecksum(b)
			overwriteFile(t, disk, newestFile(t, disk), b)
			_, loadErr := Load(disk, dir)
			_, openErr := Open(disk, dir, Options{})
			for _, err := range []error{loadErr, openErr} {
				if _, damaged := errors.AsType[*CorruptionError](err); damaged || !errors.Is(err, tc.want) {
					t.Errorf("got %v, want %v", err, tc.want)
				}
			}
		})
	}
}

// alteredFS passes each file that it opens through wrap.
type alteredFS struct {
	vfs.FS
	wrap func(vfs.File) vfs.File
}

func (a alteredFS) OpenFile(name string, flag int, perm os.FileMode) (vfs.File, error) {
	f, err := a.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return a.wrap(f), nil
}

// failingReads is a file whose reads leave out their last bytes and return err.
type failingReads struct {
	vfs.File
	missing int
	err     error
}

func (f failingReads) ReadAt(b []byte, off int64) (int, error) {
	n, _ := f.File.ReadAt(b[:len(b)-f.missing], off)
	return n, f.err
}

func TestIncompleteReadIsNotTakenForATornWrite(t *testing.T) {
	for name, tc := range map[string]struct {
		missing   int
		err, want error
	}{
		"complete_with_EOF":   {0, io.EOF, nil}, // io.ReaderAt allows this
		"short":               {30, io.EOF, io.EOF},
		"failed":              {30, syscall.EIO, syscall.EIO},
		"complete_but_failed": {0, syscall.EIO, syscall.EIO},
	} {
		t.Run(name, func(t *testing.T) {
			disk := newDisk(t)
			testutil.Must(t, open(t, disk, Options{}).SetCommit(shard(1), 5))
			wrap := func(f vfs.File) vfs.File { return failingReads{f, tc.missing, tc.err} }
			if _, err := Open(alteredFS{disk, wrap}, dir, Options{}); !errors.Is(err, tc.want) {
				t.Errorf("got %v, want %v", err, tc.want)
			}
			expectEntry(t, open(t, disk, Options{}).Get(shard(1)), Entry{MarkKnown: true, Commit: 5, StartEpoch: -1})
		})
	}
}

type oversizedFile struct{ vfs.File }

func (oversizedFile) Size() (int64, error) { return 1 << 60, nil }

func TestOversizedFileIsNotReadIntoMemory(t *testing.T) {
	disk := newDisk(t)
	testutil.Must(t, open(t, disk, Options{}).Close())
	_, err := Load(alteredFS{disk, func(f vfs.File) vfs.File { return oversizedFile{f} }}, dir)
	if _, damaged := errors.AsType[*CorruptionError](err); !damaged {
		t.Errorf("got %v, want a CorruptionError", err)
	}
}

func TestUnreadableJournalIsNotTakenForAMissingOne(t *testing.T) {
	for _, op := range []vfstest.OpKind{vfstest.OpReadDir, vfstest.OpOpen, vfstest.OpSize} {
		disk := newDisk(t)
		testutil.Must(t, open(t, disk, Options{}).SetCommit(shard(1), 5))
		if view, err := Load(vfstest.NewFault(disk, failFirst(op, syscall.EIO)), dir); view != nil ||
			!errors.Is(err, syscall.EIO) {
			t.Errorf("failed %v: got %+v, %v; want EIO", op, view, err)
		}
		view, err := Load(disk, dir)
		if err != nil || !slices.Equal(view.Shards(), []ids.ShardID{shard(1)}) {
			t.Errorf("got %+v, %v; want the entry of one shard", view, err)
		}
	}
}
