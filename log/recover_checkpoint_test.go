package log

import (
	"errors"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// newCheckpointedLog returns a storedLog with a checkpoint at its end.
func newCheckpointedLog(t *testing.T) storedLog {
	d := newStoredLog(t, 12)
	e := newEnv(t, d.Mem)
	closeAll(t, e, e.open())
	return d
}

func TestVerificationDoesNotTrustACheckpoint(t *testing.T) {
	d := newCheckpointedLog(t)
	d.remove(segmentSuffix, 0, 4) // a verification starts at the first segment
	d.remove(indexSuffix, 0, 4)
	d.damageBatch(8, firstBatchPos)
	for verifyAll, want := range map[bool]Verdict{false: Clean, true: Damaged} {
		if got := inspect(t, d.Mem, InspectOptions{VerifyAll: verifyAll}).Verdict(); got != want {
			t.Errorf("verify all %v: got verdict %v, want %v", verifyAll, got, want)
		}
	}
	d.wantRejected(8, firstBatchPos, withShared(func(s *Shared) { s.VerifyAllOnOpen = true }))
	opensWithDamageAt(8, 12)(d, func(*env) {})
}

func TestCheckpointOfTruncatedBatchesIsIgnored(t *testing.T) {
	d := newCheckpointedLog(t)
	stale := removeCheckpoints(t, d.Mem)
	e := newEnv(t, d.Mem)
	l := e.open()
	testutil.Must(t, l.TruncateTo(10))
	// The new batch has the offsets and the size of the old one.
	other := storedBatch(10)
	other.epoch, other.producer = 4, &recordbatch.Producer{ID: 8}
	mustAppend(t, l, other)
	testutil.Must(t, l.Sync())
	want := describeLog(t, l)
	for name, b := range stale {
		overwriteFile(t, d.Mem, name, b)
	}
	if _, l = e.restart(l, false); describeLog(t, l) != want {
		t.Errorf("got\n%swant\n%s", describeLog(t, l), want)
	}
}

func TestCheckpointWithAnUnusableSnapshotIsIgnored(t *testing.T) {
	for name, snapshot := range map[string][]byte{
		"unreadable":     []byte("a later format"),
		"another_offset": StartStateAt(10, 3).Producers,
	} {
		t.Run(name, func(t *testing.T) {
			d := newCheckpointedLog(t)
			file := checkpointName(testDir, 0)
			c, err := parseCheckpoint(readFile(t, d.Mem, file))
			testutil.Must(t, err)
			overwriteFile(t, d.Mem, file, encodeCheckpoint(c.head, c.index.entries.Load(), nil, snapshot))
			wantStoredPrefix(t, newEnv(t, d.Mem).open(), 12)
		})
	}
}

// The checkpoint may be the only record of some producers, so a lack of descriptors must not discard it.
func TestOpenDoesNotSkipACheckpointWithoutDescriptors(t *testing.T) {
	disk := vfstest.NewFault(newCheckpointedLog(t).Mem, vfstest.Rule{
		Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpOpen && op.Path == segmentPath(8) },
		Nth:   2, // the first call reads the header
		Err:   syscall.EMFILE,
	})
	e := newEnv(t, disk)
	if _, err := e.tryOpen(); !errors.Is(err, syscall.EMFILE) {
		t.Errorf("Open = %v, want EMFILE", err)
	}
	wantStoredPrefix(t, e.open(), 12)
}
