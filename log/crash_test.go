package log

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

// crashPoint is the disk after a simulated crash, with the expected log contents.
type crashPoint struct {
	op     vfstest.Op
	disk   *vfstest.Mem
	model  *model
	minEnd ids.Offset // records below this offset must survive
}

// TestCrashAfterEveryCall simulates crashes after each disk change. Synced records must survive a power loss, and all
// appended records must survive a process kill. It also crashes during recovery.
func TestCrashAfterEveryCall(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, w := range workloads {
		t.Run(w.name, func(t *testing.T) {
			if w.mode == SyncNone || w.name == "rounds" {
				testutil.Slow(t) // the others make nearly the same calls
			}
			disk := vfstest.NewMem()
			m := newModel()
			var points []crashPoint
			seed := uint64(0)
			disk.SetHook(func(op vfstest.Op) {
				at := m.clone()
				points = append(points, crashPoint{op, disk.ProcessKillImage(), at, at.end})
				for range 4 {
					seed++
					points = append(points, crashPoint{
						op, disk.CrashImage(rand.New(rand.NewPCG(1, seed))), at, at.synced,
					})
				}
			})
			if err := w.run(t, disk, m); err != nil {
				t.Fatal(err)
			}
			disk.SetHook(nil)
			if len(points) < 500 {
				t.Fatalf("only %d crash points", len(points))
			}
			for i := range points {
				if err := recoverFrom(t, &points[i], &w, i%7 == 0); err != nil {
					t.Fatalf("crash point %d, after %v %s at %d, minimum end %d: %v",
						i, points[i].op.Kind, points[i].op.Path, points[i].op.Off, points[i].minEnd, err)
				}
			}
		})
	}
}

// recoverFrom recovers the log at a crash point, checks it, appends, and then crashes and checks again. If again is
// true, it also crashes during recovery.
func recoverFrom(t *testing.T, at *crashPoint, w *workload, again bool) error {
	t.Helper()
	if again {
		if err := interruptRecovery(t, at, w); err != nil {
			return err
		}
	}
	e, err := tryEnv(t, at.disk, w.options()...)
	if err != nil {
		return fmt.Errorf("journal: %w", err)
	}
	l, err := e.tryOpen()
	if err != nil {
		return err
	}
	if err := at.model.check(l, at.minEnd); err != nil {
		return err
	}
	m := at.model.clone()
	b := l.Bounds()
	m.applyTruncation(b.End)
	m.startMax = max(m.startMax, b.Start)
	if m.end != b.End { // the in-flight batch survived
		got, err := readAll(l, m.end, 1<<20)
		if err != nil || len(got) != 1 {
			return fmt.Errorf("%d batches from %d on: %w", len(got), m.end, err)
		}
		m.batches = append(m.batches, modelBatch{m.end, b.End, got[0]})
		m.end = b.End
	}
	m.pending = nil
	if err := m.append(l, batchSpec{epoch: 1 << 20, size: 50}.input(t)); err != nil {
		return err
	}
	m.sync(l)
	if m.synced != m.end {
		return fmt.Errorf("synced to %d of %d", m.synced, m.end)
	}
	if err := e.journal.Close(); err != nil {
		return err
	}
	crashed := at.disk.CrashImage(rand.New(rand.NewPCG(2, uint64(b.End))))
	l, err = newEnv(t, crashed, w.options()...).tryOpen()
	if err != nil {
		return fmt.Errorf("after an append and another crash: %w", err)
	}
	return m.check(l, m.end)
}

// interruptRecovery crashes after each disk change made by recovery and checks that the next recovery succeeds.
func interruptRecovery(t *testing.T, at *crashPoint, w *workload) error {
	t.Helper()
	work := at.disk.ProcessKillImage()
	var inner []*vfstest.Mem
	seed := uint64(0)
	work.SetHook(func(vfstest.Op) {
		seed++
		inner = append(inner, work.ProcessKillImage(), work.CrashImage(rand.New(rand.NewPCG(3, seed))))
	})
	e, err := tryEnv(t, work, w.options()...)
	if err != nil {
		return fmt.Errorf("journal: %w", err)
	}
	if _, err = e.tryOpen(); err != nil {
		return err
	}
	e.runRedo(false) // the release that follows a replay
	work.SetHook(nil)
	for i, disk := range inner {
		e, err := tryEnv(t, disk, w.options()...)
		if err != nil {
			return fmt.Errorf("journal after an interrupted recovery: %w", err)
		}
		l, err := e.tryOpen()
		if err != nil {
			return fmt.Errorf("after an interrupted recovery (%d): %w", i, err)
		}
		lost := at.minEnd
		if i%2 == 1 { // odd images are power losses
			lost = at.model.synced
		}
		if err := at.model.check(l, lost); err != nil {
			return fmt.Errorf("after an interrupted recovery (%d): %w", i, err)
		}
	}
	return nil
}

func TestPowerLossNeverSkipsFirstSegment(t *testing.T) {
	disk := vfstest.NewMem()
	appendMany(t, newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 1000 })).open(), 10)
	for seed := range uint64(200) {
		if b := newEnv(t, disk.CrashImage(rand.New(rand.NewPCG(seed, 0)))).open().Bounds(); b.Start != 0 {
			t.Fatalf("seed %d: %+v", seed, b)
		}
	}
}
