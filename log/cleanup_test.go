package log

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestRetentionStopsAtThePermit(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.Delete, c.RetentionAge = true, time.Second }))
	l := fiveSegmentLog(t, e)
	l.RequirePermits()
	e.now = e.now.Add(time.Hour)
	for _, p := range []Permit{{}, {Start: 8}, {Start: 20}} {
		l.Grant(p)
		e.syncAndMaintain(l)
		if got := l.Bounds().Start; got != p.Start {
			t.Errorf("with %+v, the log starts at %d", p, got)
		}
	}
}

func TestCompactionStopsAtThePermit(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
	l := e.open()
	l.RequirePermits()
	for i, step := range []struct {
		grant   Permit
		records int // of the first batch
	}{
		{Permit{}, 2},
		{Permit{CompactEnd: 100}, 1},
		{Permit{}, 1}, // the tombstone has expired only by this node's clock
		{Permit{PurgeEnd: 2}, 0},
	} {
		key := fmt.Sprint(i)
		if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 100, key, "v", key, "")); err != nil {
			t.Fatal(err)
		}
		rollAndSeal(t, l)
		e.now = e.now.Add(2 * time.Hour)
		l.Grant(step.grant)
		e.syncAndMaintain(l)
		got := slices.DeleteFunc(mustReadRecords(t, l, 0), func(r testRecord) bool { return r.Offset >= 2 })
		if len(got) != step.records {
			t.Errorf("step %d: got %v, want %d records", i, got, step.records)
		}
	}
}
