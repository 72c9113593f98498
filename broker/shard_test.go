package broker

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

func TestDeleteRecords(t *testing.T) {
	f := newFixture(t, log.SyncPeriodic)
	s := f.shard(t, f.meta.addTopic(t, "orders", 1, nil), 0)
	f.append(t, s, "a", "b", "c")
	var outOfRange *errcode.RangeError
	if _, err := s.DeleteRecords(t.Context(), 4); !errors.As(err, &outOfRange) {
		t.Errorf("past the high watermark: %v", err)
	}
	if start, err := s.DeleteRecords(t.Context(), 2); err != nil || start != 2 {
		t.Errorf("DeleteRecords(2) = %d, %v", start, err)
	}
	if start, err := s.DeleteRecords(t.Context(), 1); err != nil || start != 2 {
		t.Errorf("DeleteRecords(1) = %d, %v, want the start unmoved", start, err)
	}
	if _, _, err := s.Read(1, 1<<20, true, nil); !errors.As(err, &outOfRange) || !outOfRange.TooOld() {
		t.Errorf("read below the start: %v", err)
	}
	if start, err := s.DeleteRecords(t.Context(), ids.NoOffset); err != nil || start != 3 {
		t.Errorf("DeleteRecords(-1) = %d, %v", start, err)
	}
	if b := s.Bounds(); b.Start != 3 || b.HighWatermark != 3 || b.LastStable != 3 || b.End != 3 {
		t.Errorf("bounds %+v, want all 3", b)
	}
}
