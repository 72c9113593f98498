package log

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// gather returns the total value of each metric family in reg. For histograms it is the sample count.
func gather(t *testing.T, reg *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]float64{}
	for _, f := range families {
		if !strings.HasSuffix(f.GetHelp(), ".") {
			t.Errorf("help text of %s does not end with a period", f.GetName())
		}
		for _, m := range f.GetMetric() {
			out[f.GetName()] += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return out
}

// TestMetrics checks that the documented storage metrics are registered and updated.
func TestMetrics(t *testing.T) {
	reg := prometheus.NewRegistry()
	m := NewMetrics(reg)
	disk := vfstest.NewFault(vfstest.NewMem())
	e := newEnv(t, disk, withShared(func(s *Shared) {
		s.Metrics = m
		s.Tail = NewTailCache(nil, 1<<20, s.Pool, m)
		s.MaxProducers = 2
	}), withConfig(func(c *Config) { c.SegmentBytes, c.RetentionBytes = 1000, 1 }))
	l := e.open()
	appendMany(t, l, 10)
	if got := gather(t, reg); got["felix_storage_unsynced_bytes"] == 0 {
		t.Error("unsynced bytes = 0 after appends")
	}
	e.syncAndMaintain(l)
	for i := range int64(4) {
		mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: i}})
	}
	mustReadAll(t, l, l.Bounds().Start)
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpWrite }, Nth: 1, Err: syscall.ENOSPC})
	if _, err := l.Append(batchSpec{}.input(t)); err == nil {
		t.Error("Append succeeded on a full disk")
	}
	mustAppend(t, l, batchSpec{})
	disk.Add(vfstest.Rule{Match: isSegmentSync, Nth: 1, Err: syscall.EIO})
	if err := l.Sync(); err == nil {
		t.Error("sync succeeded despite an injected error")
	}
	got := gather(t, reg)
	want := map[string]float64{
		"felix_storage_full_total": 1, "felix_storage_sync_failures_total": 1, "felix_log_write_failures_total": 1,
		"felix_log_producers_evicted_total": 2,
	}
	for name, n := range want {
		if got[name] != n {
			t.Errorf("%s is %v, want %v", name, got[name], n)
		}
	}
	for _, name := range []string{
		"felix_storage_sync_duration_seconds", "felix_storage_sync_batch_appends", "felix_storage_unsynced_bytes",
		"felix_log_segments_rolled_total", "felix_log_segments_deleted_total", "felix_log_tail_hits_total",
		"felix_log_open_files",
	} {
		if got[name] == 0 {
			t.Errorf("%s = 0, want > 0", name)
		}
	}
	for _, name := range []string{
		"append_duration_seconds", "recovery_truncated_bytes", "producer_state_rebuilt_total",
		"segment_reserve_failed_total",
	} {
		if _, ok := got["felix_storage_"+name]; !ok {
			t.Errorf("felix_storage_%s is missing", name)
		}
	}
}

// TestRecoveryMetrics checks the metrics for truncation, rebuilt state and corruption.
func TestRecoveryMetrics(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
	l := e.open()
	appendMany(t, l, 8)
	if err := errors.Join(l.Close(true), e.journal.Close()); err != nil {
		t.Fatal(err)
	}
	files := segmentFiles(t, disk)
	last := files[len(files)-1]
	overwriteFile(t, disk, last, append(readFile(t, disk, last), 1, 2, 3, 4, 5))
	entries, err := disk.ReadDir(testDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range entries { // delete all indexes and snapshots
		if !strings.HasSuffix(f.Name, segmentSuffix) {
			if err := disk.Remove(testDir + "/" + f.Name); err != nil {
				t.Fatal(err)
			}
		}
	}
	reg := prometheus.NewRegistry()
	m := NewMetrics(reg)
	l = newEnv(t, disk, withShared(func(s *Shared) { s.Metrics = m })).open()
	got := gather(t, reg)
	if got["felix_storage_recovery_truncated_bytes"] != 5 || got["felix_storage_producer_state_rebuilt_total"] != 1 ||
		got["felix_log_index_rebuilt_total"] == 0 {
		t.Errorf("%v", got)
	}
	bad := segmentFiles(t, disk)[0]
	b := readFile(t, disk, bad)
	b[100] ^= 1
	overwriteFile(t, disk, bad, b)
	if _, err := readAll(l, 0, 1000); err == nil {
		t.Error("read of a corrupt segment succeeded")
	}
	if got := gather(t, reg); got["felix_log_damage_found_total"] != 1 {
		t.Errorf("damage is counted %v times", got["felix_log_damage_found_total"])
	}
}
