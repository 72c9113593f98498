package log

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

var (
	noSpace  = vfstest.Rule{Err: syscall.ENOSPC, ShortWrite: true, Match: opIn(vfstest.OpWrite, vfstest.OpMkdirAll, vfstest.OpRename)}
	noInodes = vfstest.Rule{Err: syscall.ENOSPC, Match: opIn(vfstest.OpOpen, vfstest.OpMkdirAll)}

	noDescriptors = vfstest.Rule{Err: syscall.EMFILE, Match: opIn(vfstest.OpOpen, vfstest.OpReadDir, vfstest.OpSyncDir)}
)

// opIn returns a predicate that matches file system operations of the given kinds.
func opIn(kinds ...vfstest.OpKind) func(vfstest.Op) bool {
	return func(op vfstest.Op) bool { return slices.Contains(kinds, op.Kind) }
}

// A resource runs out at each call in turn during recovery, append, roll, sync and compaction. Once it is available
// again, the same Log must work and have the latest accepted record of every key.
func TestLogResumesAfterExhaustion(t *testing.T) {
	testutil.SlowWithRace(t)
	for name, rule := range map[string]vfstest.Rule{"space": noSpace, "inodes": noInodes, "descriptors": noDescriptors} {
		t.Run(name, func(t *testing.T) {
			disk, _ := multiSegmentLog(t, false)
			rule.Sticky = true
			for rule.Nth = 1; exhaustOnce(t, copyDisk(t, disk), rule); {
				rule.Nth++
			}
			if rule.Nth < 20 {
				t.Errorf("the workload made only %d matching calls", rule.Nth)
			}
		})
	}
}

// exhaustOnce runs one case of TestLogResumesAfterExhaustion and reports whether the rule fired.
func exhaustOnce(t *testing.T, mem *vfstest.Mem, rule vfstest.Rule) bool {
	t.Helper()
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes, c.Compact = 700, true }))
	disk.Add(rule)
	l, err := e.tryOpen()
	if err != nil {
		disk.Clear()
		l = e.open()
	}
	latest := map[int][]byte{}
	workload := func(round int) (failures error) {
		for i := range 12 {
			key := round*10 + i%3
			value := fmt.Sprintf("%d/%060d", round, i)
			_, err := l.Append(batchSpec{key: fmt.Sprint(key), value: value, epoch: 9}.input(t))
			if err == nil {
				latest[key] = []byte(value)
			}
			failures = errors.Join(failures, err)
		}
		failures = errors.Join(failures, l.Sync(), e.journal.WriteMarks())
		l.SetFloor(l.Bounds().End)
		_, err := l.Maintain(t.Context())
		return errors.Join(failures, err)
	}
	if err := errors.Join(workload(0), workload(1)); err != nil && !vfs.IsExhausted(err) {
		t.Fatalf("call %d: %v", rule.Nth, err)
	}
	disk.Clear()
	if err := workload(2); err != nil {
		t.Fatalf("call %d: after the resource returned: %v", rule.Nth, err)
	}
	for _, l := range []*Log{l, newEnv(t, mem.ProcessKillImage()).open()} {
		stored := bytes.Join(mustReadAll(t, l, 0), nil)
		for key, value := range latest {
			if !bytes.Contains(stored, value) {
				t.Fatalf("call %d: the latest record of key %d is lost", rule.Nth, key)
			}
		}
	}
	return len(disk.Fired()) > 0
}

func TestRetentionNeedsNoDiskSpace(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	l := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes, c.RetentionAge = 1200, time.Second })).open()
	appendMany(t, l, 20)
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	l.SetFloor(l.Bounds().End)
	disk.Add(noSpace)
	if _, err := l.Maintain(t.Context()); !vfs.IsDiskFull(err) {
		t.Errorf("Maintain returned %v, want a disk-full error from sealing or rolling", err)
	}
	if files := segmentFiles(t, disk); len(files) != 1 {
		t.Errorf("segments after retention: %v, want only the active one", files)
	}
}

func TestSyncIsRetriedAfterDescriptorsReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		e := newEnv(t, disk, withMode(SyncOnCommit))
		l := e.open()
		e.shared.Syncer.Start()
		defer e.shared.Syncer.Close()
		mustAppend(t, l, batchSpec{})
		disk.Add(noDescriptors)
		if err := l.Sync(); !vfs.IsOutOfDescriptors(err) {
			t.Fatalf("Sync returned %v", err)
		}
		disk.Clear()
		time.Sleep(2 * time.Hour)
		if end := l.Bounds().DurableEnd; end != 1 {
			t.Errorf("durable end is %d, want 1", end)
		}
	})
}

func TestOpenDoesNotSkipSnapshotWithoutDescriptors(t *testing.T) {
	mem, _ := multiSegmentLog(t, false)
	for _, suffix := range []string{"checkpoint.0", producersSuffix} {
		disk := vfstest.NewFault(mem, vfstest.Rule{
			Err: syscall.EMFILE, Match: func(op vfstest.Op) bool { return strings.HasSuffix(op.Path, suffix) },
		})
		if _, err := newEnv(t, disk).tryOpen(); !vfs.IsOutOfDescriptors(err) {
			t.Errorf("%s: Open returned %v, want EMFILE", suffix, err)
		}
		removeCheckpoints(t, mem)
	}
}
