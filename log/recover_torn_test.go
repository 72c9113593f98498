package log

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestBadHeaderIsRemovedOnlyAfterAllSyncedRecords(t *testing.T) {
	damage := func(base ids.Offset) func(storedLog) {
		return func(d storedLog) { d.flip(base, segmentSuffix, 20) }
	}
	runRecoveryCases(t, []recoveryCase{
		{name: "at_the_mark", mark: 8, damage: damage(8), want: opensWith(8, 0, 4)},
		{name: "with_later_segments", mark: 2, damage: damage(4), want: opensWith(4, 0)},
		{name: "below_the_mark", mark: 10, damage: damage(8), want: rejectedAt(8, 0)},
		{name: "sealed", mark: 12, damage: damage(4), want: rejectedAt(4, 0)},
		{name: "lost_journal", mark: lostMark, damage: damage(8), want: rejectedAt(8, 0)},
		{name: "after_missing_synced_records", mark: 6, damage: func(d storedLog) {
			d.resize(4, segmentHeaderBytes)
			damage(8)(d)
		}, want: rejectedAt(8, 0)},
		{name: "inside_the_synced_records", mark: 4, verifyAll: true, damage: func(d storedLog) {
			d.write(2, d.read(0))
		}, want: rejectedAt(2, 0)},
	})
}

// A failed roll removes its file, and the previous segment may then grow. A power loss can restore that file.
func TestEmptySegmentIsRemovedOnlyIfItsNeighborsAreContiguous(t *testing.T) {
	file := func(base ids.Offset, content []byte) func(storedLog) {
		return func(d storedLog) { d.write(base, content) }
	}
	zeros := make([]byte, segmentHeaderBytes)
	cases := []recoveryCase{
		{name: "empty", damage: file(2, nil), want: opensWith(12, 0, 4, 8)},
		{name: "blank_header", damage: file(2, zeros), want: opensWith(12, 0, 4, 8)},
		{name: "damaged_header", damage: file(2, bytes.Repeat([]byte{1}, len(zeros))), want: rejectedAt(2, 0)},
		{name: "longer_than_a_header", damage: file(2, make([]byte, len(zeros)+1)), want: rejectedAt(2, 0)},
		{name: "in_place_of_records", damage: file(4, zeros), want: rejectedAt(4, 0)},
		{name: "no_next_segment", damage: file(10, zeros), want: rejectedAt(10, 0)},
	}
	for i := range cases {
		cases[i].mark, cases[i].verifyAll = lostMark, true
	}
	runRecoveryCases(t, cases)
}

func TestZeroedLastSegmentIsRemovedUnlessItHeldSyncedRecords(t *testing.T) {
	zero := func(d storedLog) { d.write(8, make([]byte, segmentEndPos)) }
	zeroOnlySegment := func(d storedLog) {
		d.remove(segmentSuffix, 0, 4)
		zero(d)
	}
	runRecoveryCases(t, []recoveryCase{
		{name: "lost_journal", mark: lostMark, damage: zero, want: opensWith(8, 0, 4)},
		{name: "synced", mark: 10, damage: zero, want: rejectedAt(4, segmentEndPos)},
		{name: "only_segment_and_lost_journal", mark: lostMark, damage: zeroOnlySegment, want: opensEmptyAt(8)},
		{name: "only_segment_and_synced", mark: 10, damage: zeroOnlySegment, want: rejectedAt(8, 0)},
		{name: "after_a_gap", mark: lostMark, verifyAll: true, damage: func(d storedLog) {
			d.remove(segmentSuffix, 4)
			zero(d)
		}, want: rejectedAt(8, 0)},
	})
}

func TestWithoutAMarkOnlyATornEndIsTruncated(t *testing.T) {
	// tornWith appends an incomplete batch, whose record's value is a batch with the given base offset.
	tornWith := func(base int64, intact bool) func(storedLog) {
		return func(d storedLog) {
			inner := recordbatch.Empty(base, 1, 3)
			if !intact {
				inner[30]++
			}
			outer, _ := batchSpec{value: string(inner) + "padding"}.build(d.t)
			d.write(8, append(d.read(8), outer[:len(outer)-3]...))
		}
	}
	cases := []recoveryCase{
		{name: "last_segment", damage: func(d storedLog) { d.resize(8, segmentEndPos-3) }, want: opensWith(10, 0, 4, 8)},
		{
			name: "earlier_segment", damage: func(d storedLog) { d.resize(4, segmentEndPos-3) },
			want: rejectedAt(4, secondBatchPos),
		},
		{name: "zeros_after_a_damaged_batch", damage: func(d storedLog) {
			d.damageBatch(8, secondBatchPos)
			d.resize(8, 2*segmentEndPos)
		}, want: rejectedAt(8, secondBatchPos)},
		{name: "zeros_from_inside_a_batch_header", damage: func(d storedLog) {
			const sectorInHeader = 1536 // 10 bytes into the second of these batches
			filler, _ := batchSpec{size: 432}.build(d.t)
			recordbatch.SetBaseOffset(filler, 12)
			recordbatch.SetLeaderEpoch(filler, 3)
			d.write(8, slices.Concat(d.read(8), filler, recordbatch.Empty(13, 1, 3))[:sectorInHeader])
			d.resize(8, 2*segmentEndPos)
		}, want: func(d storedLog, setup envOption) {
			if b := newEnv(d.t, d.Mem, setup).open().Bounds(); b.End != 13 {
				d.t.Errorf("got %+v, want the end offset 13", b)
			}
		}},
		{name: "zeros_long_after_a_damaged_length", damage: func(d storedLog) {
			d.flip(8, segmentSuffix, firstBatchPos+8)
			d.resize(8, segmentEndPos+1)
		}, want: rejectedAt(8, firstBatchPos)},
		{name: "zeros_within_a_damaged_length", damage: func(d storedLog) {
			d.flip(8, segmentSuffix, firstBatchPos+9) // the batch now seems to include the next one, and 64 KiB more
			d.resize(8, 128<<10)
		}, want: rejectedAt(8, firstBatchPos)},
		{name: "zeros_long_after_a_damaged_magic_byte", damage: func(d storedLog) {
			d.flip(8, segmentSuffix, firstBatchPos+16)
			d.resize(8, segmentEndPos+1)
		}, want: rejectedAt(8, firstBatchPos)},
		{name: "followed_by_the_next_batch", damage: tornWith(12, true), want: rejectedAt(8, segmentEndPos)},
		{name: "contains_an_earlier_batch", damage: tornWith(11, true), want: opensWith(12, 0, 4, 8)},
		{name: "contains_a_damaged_batch", damage: tornWith(12, false), want: opensWith(12, 0, 4, 8)},
		{name: "first_batch_of_the_log", damage: func(d storedLog) {
			d.remove(segmentSuffix, 4, 8)
			d.resize(0, secondBatchPos-3)
		}, want: opensWith(0, 0)},
	}
	for i := range cases {
		cases[i].mark, cases[i].verifyAll = lostMark, true
	}
	runRecoveryCases(t, cases)
}

func TestHoleInTheLastSegmentIsNotReadOncePerSector(t *testing.T) {
	const hole = 64 << 10
	batch, _ := batchSpec{size: hole + 100}.build(t)
	for _, from := range []int{0, recordbatch.HeaderSize} {
		d := newStoredLog(t, lostMark)
		torn := slices.Clone(batch)
		clear(torn[from : from+hole])
		d.write(8, slices.Concat(d.read(8), torn, []byte{1}))
		disk, read := segmentReads(d.Mem)
		if _, err := newEnv(t, disk).tryOpen(); !errors.As(err, new(*CorruptionError)) || *read > 3*len(d.read(8)) {
			t.Errorf("zeros from byte %d of a batch: read %d bytes, and got %v", from, *read, err)
		}
	}
}

func TestTornBatchIsKeptIfTheSearchForLaterOnesFails(t *testing.T) {
	for name, tear := range map[string]func(storedLog){
		"incomplete": func(d storedLog) { d.resize(8, segmentEndPos-3) },
		"zeroed": func(d storedLog) {
			d.resize(8, secondBatchPos)
			d.resize(8, segmentEndPos)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newStoredLog(t, lostMark)
			tear(d)
			size := len(d.read(8))
			disk := vfstest.NewFault(d.Mem, vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
				return op.Kind == vfstest.OpRead && op.Path == segmentPath(8) && op.Off > secondBatchPos
			}})
			_, err := newEnv(t, disk).tryOpen()
			if errcode.Of(err) != errcode.StorageFailed || len(d.read(8)) != size {
				t.Errorf("Open = %v, and the segment has %d of %d bytes", err, len(d.read(8)), size)
			}
			disk.Clear()
			wantStoredPrefix(t, newEnv(t, disk).open(), 10)
		})
	}
}

func TestSearchForLaterBatchesIsLimited(t *testing.T) {
	d := newStoredLog(t, lostMark)
	r := newRecovery(recoveryInput{fs: d.Mem})
	const from = secondBatchPos + 1
	for size, want := range map[int64]bool{segmentEndPos: false, from + maxFollowSearch + 1: true} {
		if got, err := r.batchFollows(segmentPath(8), from, size); err != nil || got != want {
			t.Errorf("with %d bytes: got %v, %v, want %v", size, got, err, want)
		}
	}
}
