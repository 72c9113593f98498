package log

import (
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/vfs/vfstest"
)

// A marker applies only at its own end offset, so a batch that came back would take the replica's rank away.
func TestSyncedMarkerStillAppliesAfterAFailedWriteAndAPowerFailure(t *testing.T) {
	for seed := range uint64(40) {
		source := newEnv(t, vfstest.NewMem()).open()
		appendMany(t, source, 6)
		transfer, err := source.ReadTransfer(0, 1)
		if err != nil {
			t.Fatal(err)
		}
		rest, err := source.ReadTransfer(transfer.End, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		mem := vfstest.NewMem()
		disk := vfstest.NewFault(mem)
		l := newEnv(t, disk).open()
		if err := errors.Join(l.AppendTransfer(&transfer), l.Sync(), l.shared.Journal.WriteMarks()); err != nil {
			t.Fatal(err)
		}
		disk.Add(vfstest.Rule{
			Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Nth: 1, Err: syscall.ENOSPC, ShortWrite: true,
		})
		if err := l.AppendTransfer(&rest); !errors.Is(err, ErrNothingWritten) {
			t.Fatal(err)
		}
		if killed := seed%2 == 0; killed {
			mem = mem.ProcessKillImage()
			l = newEnv(t, mem).open()
		}
		want := Marker{Epoch: 9, LastEpoch: l.Bounds().Epoch, End: l.Bounds().End}
		if err := l.SetMarker(want, true); err != nil {
			t.Fatal(err)
		}
		after := newEnv(t, mem.CrashImage(rand.New(rand.NewPCG(1, seed)))).open()
		if after.Marker() != want || after.Bounds().End != want.End {
			t.Errorf("seed %d: the log ends at %d with the marker %v, want %v", seed, after.Bounds().End, after.Marker(), want)
		}
	}
}
