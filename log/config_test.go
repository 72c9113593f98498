package log

import (
	"math"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestConfigDefaults(t *testing.T) {
	got := Config{}.withDefaults()
	want := Config{SegmentBytes: 256 << 20, SegmentAge: 7 * 24 * time.Hour, RetentionBytes: -1, IndexIntervalBytes: 4096}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if got := (Config{SegmentBytes: 1 << 40, RetentionBytes: 5}).withDefaults(); got.SegmentBytes != math.MaxInt32 ||
		got.RetentionBytes != 5 {
		t.Errorf("%+v", got)
	}
}

func TestSyncModeNames(t *testing.T) {
	for _, m := range []SyncMode{SyncNone, SyncPeriodic, SyncOnCommit} {
		if got, err := ParseSyncMode(m.String()); err != nil || got != m {
			t.Errorf("%v: %v, %v", m, got, err)
		}
	}
	if _, err := ParseSyncMode("sometimes"); err == nil {
		t.Error("ParseSyncMode accepted an invalid name")
	}
	if SyncMode(9).String() != "unknown" {
		t.Error("an invalid mode has a name")
	}
}
