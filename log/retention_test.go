package log

import (
	"context"
	"errors"
	"path"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

// fiveSegmentLog returns a synced log of five segments with four records each, timestamped a minute apart.
func fiveSegmentLog(t testing.TB, e *env) *Log {
	t.Helper()
	l := e.open()
	start := e.now.UnixMilli()
	for i := range 5 {
		if i > 0 {
			rollAndSeal(t, l)
		}
		mustAppend(t, l, batchSpec{records: 4, size: 200, timestamp: start + int64(i)*60_000})
	}
	if n := len(l.view.Load().segments); n != 5 {
		t.Fatalf("%d segments", n)
	}
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	return l
}

func newEnvWithReserve(t *testing.T) (*env, *diskreserve.Reserve) {
	t.Helper()
	disk := vfstest.NewMem()
	reserve, err := diskreserve.Open(diskreserve.Options{
		FS: disk, Dir: "reserve", Logger: zap.NewNop(), Space: func() (vfs.Space, error) { return vfs.Space{}, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	return newEnv(t, disk, withShared(func(s *Shared) { s.Reserve = reserve })), reserve
}

func TestCompactedLogRollsOnFullDisk(t *testing.T) {
	e, reserve := newEnvWithReserve(t)
	e.config.Compact = true
	l := e.open()
	mustAppend(t, l, batchSpec{key: "k"})
	e.now = e.now.Add(fullDiskSegmentAge)
	for _, full := range []bool{false, true} {
		if res, err := l.Maintain(t.Context()); err != nil || res.Rolled != full {
			t.Errorf("full=%v: got %+v, %v", full, res, err)
		}
		reserve.Release()
	}
}

func TestRetention(t *testing.T) {
	const segment = 1000 // approximate size in bytes
	tests := []struct {
		name   string
		config func(*Config)
		floor  ids.Offset
		start  ids.Offset // passed to AdvanceStart
		after  time.Duration
		want   ids.Offset // log start afterwards
		rolled bool
	}{
		{name: "unlimited", floor: 20, want: 0},
		{name: "bytes", config: func(c *Config) { c.RetentionBytes = 2*segment + 100 }, floor: 20, want: 8},
		{name: "bytes_keeps_active", config: func(c *Config) { c.RetentionBytes = 1 }, floor: 20, want: 16},
		{name: "bytes_not_past_floor", config: func(c *Config) { c.RetentionBytes = 1 }, floor: 9, want: 8},
		{name: "floor_zero", config: func(c *Config) { c.RetentionBytes = 1 }, floor: 0, want: 0},
		{
			name: "age_of_some", config: func(c *Config) { c.RetentionAge = time.Hour },
			after: time.Hour + 90*time.Second, floor: 20, want: 8,
		},
		{
			name: "age_of_all_rolls", config: func(c *Config) { c.RetentionAge = time.Hour }, after: 2 * time.Hour,
			floor: 20, want: 20, rolled: true,
		},
		{
			name: "age_of_all_not_past_floor", config: func(c *Config) { c.RetentionAge = time.Hour },
			after: 2 * time.Hour, floor: 18, want: 16,
		},
		{
			name:   "delete_policy_off",
			config: func(c *Config) { c.RetentionAge, c.RetentionBytes, c.Delete = 1, 1, false }, after: time.Hour,
			floor: 20, want: 0,
		},
		{name: "explicit_start", config: func(c *Config) { c.Delete = false }, start: 9, floor: 20, want: 9},
		{
			name: "segment_age_rolls", config: func(c *Config) { c.SegmentAge = time.Minute * 10 }, after: time.Hour,
			floor: 20, want: 0, rolled: true,
		},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			disk := vfstest.NewMem()
			e := newEnv(t, disk)
			l := fiveSegmentLog(t, e)
			if tc.config != nil {
				tc.config(&e.config)
			}
			l.SetConfig(e.config)
			if err := l.AdvanceStart(tc.start); err != nil {
				t.Fatal(err)
			}
			e.now = e.now.Add(tc.after)
			l.SetFloor(tc.floor)
			res, err := l.Maintain(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			b := l.Bounds()
			if b.Start != tc.want || res.Rolled != tc.rolled || b.End != 20 {
				t.Errorf("start %d, rolled %v, want %d, %v", b.Start, res.Rolled, tc.want, tc.rolled)
			}
			if _, _, err := l.Read(tc.want-1, 20, 100, true, nil); errcode.Of(err) != errcode.OffsetOutOfRange {
				t.Errorf("reading below the start: %v", err)
			}
			var out *errcode.RangeError
			if _, _, err := l.Read(tc.want-1, 20, 100, true, nil); tc.want > 0 &&
				(!errors.As(err, &out) || !out.TooOld() || out.Start != int64(tc.want)) {
				t.Errorf("reading below the start: %v", err)
			}
			first := l.view.Load().segments[0].base
			for _, s := range segmentFiles(t, disk) {
				if base, ok := parseOffsetName(path.Base(s), segmentSuffix); !ok || base < first {
					t.Errorf("%s is still there", s)
				}
			}
			mustAppend(t, l, batchSpec{})
			_, l = e.restart(l, false)
			if got := l.Bounds(); got.Start != b.Start || got.End != 21 {
				t.Errorf("after a restart: %+v, was %+v", got, b)
			}
		})
	}
}

func TestRetentionFallsBackToCreationTime(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.RetentionAge = time.Hour }))
	l := e.open()
	mustAppend(t, l, batchSpec{timestamp: -1})
	rollAndSeal(t, l)
	l.SetFloor(1)
	if _, err := l.Maintain(t.Context()); err != nil || l.Bounds().Start != 0 {
		t.Fatalf("%v, start %d", err, l.Bounds().Start)
	}
	e.now = e.now.Add(2 * time.Hour)
	if _, err := l.Maintain(t.Context()); err != nil || l.Bounds().Start != 1 {
		t.Errorf("%v, start %d", err, l.Bounds().Start)
	}
}

func TestRetentionRetriesFailedDeletion(t *testing.T) {
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk)
	l := fiveSegmentLog(t, e)
	e.config.RetentionBytes = 1
	l.SetConfig(e.config)
	l.SetFloor(20)
	disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpRemove }, Err: syscall.EIO})
	if _, err := l.Maintain(t.Context()); !errors.Is(err, syscall.EIO) {
		t.Fatalf("%v", err)
	}
	mustAppend(t, l, batchSpec{})
	disk.Clear()
	if _, err := l.Maintain(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := len(segmentFiles(t, mem)); n != 1 {
		t.Errorf("%d files are left", n)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Maintain(ctx); err != nil {
		t.Errorf("with a canceled context: %v", err)
	}
}

func TestRecordsWithoutTimestampsAgeFromLastWrite(t *testing.T) {
	for _, restart := range []bool{false, true} {
		e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.RetentionAge = time.Hour }))
		l := e.open()
		mustAppend(t, l, batchSpec{timestamp: -1})
		e.now = e.now.Add(59 * time.Minute)
		mustAppend(t, l, batchSpec{timestamp: -1})
		if restart {
			e, l = e.restart(l, true)
		}
		l.SetFloor(2)
		for _, want := range []ids.Offset{0, 2} {
			e.now = e.now.Add(59 * time.Minute)
			if _, err := l.Maintain(t.Context()); err != nil || l.Bounds().Start != want {
				t.Errorf("restart %v: error %v, log start %d, want %d", restart, err, l.Bounds().Start, want)
			}
			e.now = e.now.Add(2 * time.Minute)
		}
	}
}
