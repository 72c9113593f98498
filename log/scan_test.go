package log

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestOrderChecker(t *testing.T) {
	header := func(base int64, delta, epoch int32) *recordbatch.Header {
		return &recordbatch.Header{BaseOffset: base, LastOffsetDelta: delta, LeaderEpoch: epoch}
	}
	tests := []struct {
		name string
		gaps bool
		h    *recordbatch.Header
		want error
		next ids.Offset
	}{
		{name: "follows", h: header(10, 4, 3), next: 15},
		{name: "newer_epoch", h: header(10, 0, 9), next: 11},
		{name: "gap", h: header(11, 0, 3), want: errOffsetGap},
		{name: "overlap", h: header(9, 0, 3), want: errOffsetGap},
		{name: "older_epoch", h: header(10, 0, 2), want: errEpochDecreased},
		{name: "negative_delta", h: header(10, -1, 3), want: errNegativeDelta},
		{name: "gap_in_compacted", gaps: true, h: header(19, 0, 3), next: 20},
		{name: "overlap_in_compacted", gaps: true, h: header(9, 5, 3), want: errOffsetGap},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			c := orderChecker{next: 10, epoch: 3, allowGaps: tc.gaps}
			err := c.check(100, tc.h)
			if !errors.Is(err, tc.want) || (err == nil) != (tc.want == nil) {
				t.Fatalf("%v, want %v", err, tc.want)
			}
			if err == nil && c.next != tc.next || err != nil && c.next != 10 {
				t.Errorf("unexpected next offset %d", c.next)
			}
		})
	}
}

// I/O and visitor errors stop a scan and are not reported as corruption.
func TestScanErrors(t *testing.T) {
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk)
	l := e.open()
	appendMany(t, l, 5)
	stop := errors.New("enough")
	scan := func(visit visitor) (int64, *badBatch, error) {
		var good int64
		var bad *badBatch
		err := l.withFile(l.active, func(f vfs.File) (err error) {
			c := orderChecker{epoch: ids.NoEpoch}
			good, bad, err = scanFile(f, l.active.size.Load(), &c, visit)
			return err
		})
		return good, bad, err
	}
	n := 0
	good, bad, err := scan(func(pos int64, _ *recordbatch.Header, _ []byte) error {
		if n++; n == 3 {
			return stop
		}
		return nil
	})
	if !errors.Is(err, stop) || bad != nil || n != 3 || good <= segmentHeaderBytes {
		t.Errorf("%d, %v, %v after %d", good, bad, err, n)
	}
	broken := errors.New("broken")
	disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpRead }, Err: broken})
	if _, bad, err := scan(func(int64, *recordbatch.Header, []byte) error { return nil }); !errors.Is(err, broken) ||
		bad != nil {
		t.Errorf("%v, %v", bad, err)
	}
}
