package journal

import (
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func TestJournalWithoutARedoLogHasNoRecordThatThePreviousReleaseLacks(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{RewriteBytes: 1})
	testutil.Must(t, errors.Join(j.Drop(shard(1)), j.Recreate(shard(1), Mark{End: 5}, ids.NoEpoch), j.CancelEntries(shard(1)), j.Close()))
	j = open(t, disk, Options{})
	b, err := readFile(disk, fileName(dir, j.seq))
	testutil.Must(t, err)
	for b = b[headerBytes:]; len(b) > 0; {
		r, n, err := parseRecord(b)
		if b = b[n:]; err != nil || r.kind > kindMarker {
			t.Fatalf("%+v, %v", r, err)
		}
	}
}

func TestCancellationsAndDropsRaiseTheGenerationDurably(t *testing.T) {
	disk := newDisk(t)
	j := open(t, disk, Options{})
	files := Redo{Laps: 3, Kept: 4}
	j.SetMark(shard(3), Mark{End: 7})
	testutil.Must(t, errors.Join(j.SetRedo(files), j.CancelEntries(shard(1)), j.CancelEntries(shard(1)), j.Drop(shard(2))))
	testutil.Must(t, errors.Join(j.RaiseGeneration(shard(4), 9), j.RaiseGeneration(shard(4), 8), j.Drop(shard(4))))
	for restart := range uint64(3) { // each rewrites the file
		disk = disk.CrashImage(rand.New(rand.NewPCG(restart, 0)))
		j = open(t, disk, Options{})
		for n, want := range []uint64{0, 2, 1, 0, 10} {
			if got, err := j.Generation(shard(n)); got != want || err != nil {
				t.Fatalf("after %d restarts, shard %d has generation %d, %v; want %d", restart+1, n, got, err, want)
			}
		}
		if got, used := j.Redo(); got != files || !used || j.Get(shard(3)).Mark != 7 {
			t.Fatalf("after %d restarts: %+v, %v, %+v", restart+1, got, used, j.Get(shard(3)))
		}
	}
}

func TestGenerationIsUnknownAfterAFailedSync(t *testing.T) {
	disk := vfstest.NewFault(newDisk(t))
	j := open(t, disk, Options{})
	testutil.Must(t, errors.Join(j.SetRedo(Redo{Laps: 1}), j.CancelEntries(shard(1))))
	disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpDatasync }, Err: syscall.EIO})
	_ = j.CancelEntries(shard(1))
	for n := range 2 {
		if _, err := j.Generation(shard(n)); !errors.Is(err, ErrFailed) {
			t.Errorf("shard %d: %v", n, err)
		}
	}
}
