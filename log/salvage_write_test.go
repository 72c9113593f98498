package log

import (
	"bytes"
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestSalvageCanBeRepeatedAfterAnyFailedCall(t *testing.T) {
	const want = "(0-2) 2-4 (4-12)"
	damaged := newStoredLog(t, 12)
	damaged.damageBatch(0, firstBatchPos)
	damaged.resize(4, 0)
	damaged.resize(8, 0)
	report := &inspect(t, damaged.Mem, InspectOptions{VerifyAll: true}).Shards[0]
	for n, fired := int64(1), true; fired; n++ {
		d := storedLog{copyDisk(t, damaged.Mem), t}
		j := newEnv(t, d.Mem).journal
		disk := vfstest.NewFault(d.Mem, vfstest.Rule{Nth: n, Err: syscall.EIO, Match: func(op vfstest.Op) bool {
			return op.Kind != vfstest.OpClose
		}})
		files := &countingFS{FS: disk}
		s, err := PlanSalvage(files, report, 3)
		if err == nil {
			err = s.Apply(j, func(string) error { return nil })
		}
		testutil.Must(t, j.Close())
		fired = len(disk.Fired()) > 0
		if err != nil && !errors.Is(err, syscall.EIO) || files.open.Load() != 0 {
			t.Fatalf("%v failed: got %v, with %d open files", disk.Fired(), err, files.open.Load())
		}
		if err != nil {
			applySalvage(t, d.Mem, planSalvage(t, d.Mem))
		}
		for _, op := range disk.Fired() {
			removesIndex := op.Kind == vfstest.OpRemove && strings.HasSuffix(op.Path, indexSuffix)
			if err == nil && (removesIndex || strings.HasSuffix(op.Path, cleanedSuffix)) {
				t.Errorf("the failure of %v was ignored", op)
			}
		}
		wantLayout(t, d.Mem, want)
	}
}

func TestSalvageKeepsASegmentThatItCannotReplaceSafely(t *testing.T) {
	errQuarantine := errors.New("no quarantine")
	for _, want := range []error{errQuarantine, syscall.ENOSPC, recordbatch.ErrCRC} {
		d := newStoredLog(t, 12)
		d.damageBatch(4, firstBatchPos)
		disk := vfstest.NewFault(d.Mem)
		s, err := PlanSalvage(disk, &inspect(t, d.Mem, InspectOptions{VerifyAll: true}).Shards[0], 3)
		testutil.Must(t, err)
		if errors.Is(want, syscall.ENOSPC) {
			disk.Add(vfstest.Rule{Match: opIn(vfstest.OpWrite), Err: want})
		} else if errors.Is(want, recordbatch.ErrCRC) {
			d.damageBatch(4, secondBatchPos) // a loss that the operator has not accepted
		}
		before := d.read(4)
		err = s.Apply(newEnv(t, d.Mem).journal, func(string) error { return errQuarantine })
		if !errors.Is(err, want) || !bytes.Equal(d.read(4), before) || d.exists(4, cleanedSuffix) {
			t.Errorf("got %v, want %v, an unchanged segment and no temporary file", err, want)
		}
	}
}

func TestSalvageFailsIfTheMarkOfALogWithAFailedSyncCannotBeStored(t *testing.T) {
	for _, want := range []error{nil, syscall.ENOSPC} {
		d := newStoredLog(t, 12)
		d.damageBatch(4, firstBatchPos)
		d.damageBatch(8, firstBatchPos)
		journalDisk := vfstest.NewFault(d.Mem)
		j := newEnv(t, journalDisk).journal
		testutil.Must(t, j.RecordSyncFailure(testShard))
		s := planSalvage(t, d.Mem)
		testutil.Must(t, s.LimitTo([]ids.Offset{8})) // damage remains, so Apply does not open and sync the log
		if want != nil {
			journalDisk.Add(vfstest.Rule{Match: opIn(vfstest.OpWrite), Nth: 1, Err: want})
		}
		if err := s.Apply(j, func(string) error { return nil }); !errors.Is(err, want) {
			t.Errorf("got %v, want %v; a mark that keeps its old position makes the log look corrupt", err, want)
		}
		if e := storedEntry(t, d.Mem); !e.SyncFailed || want == nil && e.MarkBytes != 0 {
			t.Errorf("the journal has %+v, want the failed sync and, after success, a mark without a position", e)
		}
	}
}
