package log

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// workload is a series of operations, for the tests that crash after each call or fail each.
type workload struct {
	name     string
	mode     SyncMode
	exercise func(t testing.TB, e *env, l *Log, m *model) error
	setups   []envOption
}

var workloads = []workload{
	{name: "none", mode: SyncNone, exercise: exerciseLog},
	{name: "periodic", mode: SyncPeriodic, exercise: exerciseLog},
	{name: "on_commit", mode: SyncOnCommit, exercise: exerciseLog},
	{name: "rounds", mode: SyncOnCommit, exercise: exerciseRedo, setups: []envOption{withRounds(32 << 10)}},
	{name: "rounds and syncfs", mode: SyncPeriodic, exercise: exerciseRedo, setups: []envOption{withRounds(32 << 10), withSyncfs}},
}

// options returns the options with which the workload's node starts.
func (w *workload) options() []envOption { return append([]envOption{withMode(w.mode)}, w.setups...) }

// run opens a log and exercises it, twice. It tolerates injected I/O errors and returns an error only if the log
// disagrees with the model.
func (w *workload) run(t testing.TB, fs vfs.FS, m *model) error {
	setups := append(w.options(), withConfig(func(c *Config) { c.SegmentBytes, c.RetentionBytes = 700, 1500 }))
	for run := range 2 {
		e, _ := tryEnv(t, fs, setups...)
		if e == nil {
			return nil // an injected fault prevented startup
		}
		l, err := e.tryOpen()
		if err != nil {
			if k := errcode.Of(err); k != errcode.StorageFailed {
				return fmt.Errorf("open fails with kind %v: %w", k, err)
			}
			continue
		}
		if err := m.check(l, m.end); err != nil {
			return fmt.Errorf("run %d: %w", run, err)
		}
		if run > 0 || m.pendingTruncation >= 0 {
			m.applyTruncation(l.Bounds().End) // recovery resolved any failed truncation
			m.end = l.Bounds().End
		}
		if err := w.exercise(t, e, l, m); err != nil {
			return fmt.Errorf("run %d: %w", run, err)
		}
		if err := e.journal.Close(); err != nil && !isInjected(err) {
			return err
		}
	}
	return nil
}

// exerciseLog appends, syncs, applies retention, truncates and closes l, checking it against m.
func exerciseLog(t testing.TB, e *env, l *Log, m *model) error {
	sequence := int32(m.end)
	appendSome := func(n int) error {
		for i := range n {
			in := batchSpec{
				records: 1 + i%2, size: 60, timestamp: int64(1000 + i), epoch: ids.LeaderEpoch(int(m.end) / 16),
				producer: &recordbatch.Producer{ID: 5, Epoch: int16(m.end / 8), BaseSequence: 0},
			}.input(t)
			in.Origin = OriginReplica // skip sequence validation
			in.Header.BaseOffset = int64(m.end)
			recordbatch.SetBaseOffset(in.Batch, int64(m.end))
			recordbatch.SetLeaderEpoch(in.Batch, int32(in.Epoch))
			sequence += in.Header.RecordCount
			if err := m.append(l, in); err != nil {
				return err
			}
			if i%3 == 2 {
				m.sync(l)
			}
			if i == 1 || i == 3 {
				checkpointAndEvict(l)
			}
		}
		return nil
	}
	if err := appendSome(9); err != nil {
		return err
	}
	l.syncInBackground()
	l.SetFloor(l.Bounds().End)
	m.maintain(t.Context(), l)
	if err := appendSome(5); err != nil {
		return err
	}
	if n := len(m.batches); n > 2 {
		m.advance(l, m.batches[n-2].base)
	}
	if n := len(m.batches); n > 1 && m.batches[n-1].base >= m.startMax {
		m.truncate(l, m.batches[n-1].base)
	}
	if m.pendingTruncation < 0 {
		if err := appendSome(3); err != nil {
			return err
		}
	}
	m.maintain(t.Context(), l)
	if !l.isStopped() || m.pendingTruncation < 0 {
		if err := m.check(l, m.end); err != nil {
			return fmt.Errorf("before the close: %w", err)
		}
	}
	if err := l.Close(true); err == nil {
		m.synced = m.end
	}
	return nil
}

// exerciseRedo runs rounds, releases, a truncation and a roll. It ends as a crash would the first time, so that the next
// start replays the redo log, and with a clean stop the second time.
func exerciseRedo(t testing.TB, e *env, l *Log, m *model) error {
	isRestart := m.end > 0
	for _, step := range "cccccrcctcclcccccrccllccc" {
		e.runRedo(step == 'l')
		switch n := len(m.batches); step {
		case 'c', 'r':
			if m.pendingTruncation >= 0 {
				continue
			}
			if err := m.append(l, batchSpec{value: fmt.Sprint(len(e.durable), "."), epoch: max(0, l.Bounds().Epoch)}.input(t)); err != nil {
				return err
			}
			if step == 'r' {
				l.RequestSync()
				e.shared.Syncer.RunQueued()
			}
			m.sync(l)
		case 't':
			if n > 2 {
				m.truncate(l, m.batches[n-2].base)
			}
		}
	}
	if isRestart {
		_ = e.shared.Syncer.StopRounds() // the test checks the files instead
	}
	if err := l.Close(isRestart); err == nil && isRestart {
		m.synced = m.end
	}
	e.redo.Close()
	return nil
}

// TestEveryIOFaultOnce fails each file system call in turn, with transient, permanent and disk-full errors. Every
// accepted append must survive a process restart.
func TestEveryIOFaultOnce(t *testing.T) {
	testutil.Slow(t)
	for _, w := range workloads {
		t.Run(w.name, func(t *testing.T) {
			probe := vfstest.NewFault(vfstest.NewMem())
			if err := w.run(t, probe, newModel()); err != nil {
				t.Fatal(err)
			}
			calls := probe.Calls()
			if calls < 100 {
				t.Fatalf("the workload made only %d calls", calls)
			}
			rules := []vfstest.Rule{{Err: syscall.EIO}}
			if w.mode == SyncPeriodic { // these faults behave the same in every mode
				rules = append(rules, vfstest.Rule{
					Err: syscall.ENOSPC, ShortWrite: true, Match: needsDiskSpace,
				}, vfstest.Rule{Err: syscall.EIO, Sticky: true})
			}
			for _, rule := range rules {
				for n := int64(1); n <= calls; n++ {
					rule.Nth = n
					if !failOnce(t, &w, rule) {
						break
					}
				}
			}
		})
	}
}

// needsDiskSpace reports whether op can fail on a full disk.
func needsDiskSpace(op vfstest.Op) bool {
	switch op.Kind {
	case vfstest.OpOpen, vfstest.OpMkdirAll, vfstest.OpWrite, vfstest.OpRename, vfstest.OpPreallocate:
		return true
	default:
		return false
	}
}

// failOnce runs the workload with one fault injection rule and checks recovery. It reports whether the rule fired.
func failOnce(t *testing.T, w *workload, rule vfstest.Rule) bool {
	t.Helper()
	mem := vfstest.NewMem()
	faulty := vfstest.NewFault(mem, rule)
	m := newModel()
	err := w.run(t, faulty, m)
	where := func() string {
		return fmt.Sprintf("call %d (%v), %v, sticky %v", rule.Nth, faulty.Fired(), rule.Err, rule.Sticky)
	}
	if err != nil {
		t.Fatalf("%s: %v", where(), err)
	}
	if len(faulty.Fired()) == 0 {
		return false
	}
	for seed := range uint64(2) {
		l, err := newEnv(t, mem.CrashImage(rand.New(rand.NewPCG(seed, uint64(rule.Nth))))).tryOpen()
		if err == nil {
			err = m.check(l, m.synced)
		}
		if err != nil {
			t.Fatalf("%s: after a power failure: %v", where(), err)
		}
	}
	e := newEnv(t, mem.ProcessKillImage())
	l := e.open()
	if err := m.check(l, m.end); err != nil {
		t.Fatalf("%s: after a restart: %v", where(), err)
	}
	if _, err := l.Append(batchSpec{epoch: 1 << 20}.input(t)); err != nil {
		t.Fatalf("%s: append after a restart: %v", where(), err)
	}
	if err := l.Close(true); err != nil {
		t.Fatalf("%s: close after a restart: %v", where(), err)
	}
	return true
}

func TestFileOfAFailedRollDoesNotReturnAfterAPowerLoss(t *testing.T) {
	disk := vfstest.NewMem()
	faulty := vfstest.NewFault(disk)
	e := newEnv(t, faulty, withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
	l := e.open()
	mustAppend(t, l, batchSpec{size: 500})
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	faulty.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Nth: 1, Err: syscall.ENOSPC})
	if _, err := l.Append(batchSpec{size: 500}.input(t)); !errors.Is(err, ErrNothingWritten) {
		t.Fatalf("roll on a full disk: %v", err)
	}
	mustAppend(t, l, batchSpec{}) // fits into the old segment
	if err := errors.Join(l.Sync(), e.journal.WriteMarks()); err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(100) {
		if end := newEnv(t, disk.CrashImage(rand.New(rand.NewPCG(seed, 0)))).open().Bounds().End; end != 2 {
			t.Fatalf("seed %d: the log ends at %d, want 2", seed, end)
		}
	}
}
