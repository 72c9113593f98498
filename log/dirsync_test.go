package log

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func TestDirSyncCache(t *testing.T) {
	mem := vfstest.NewMem()
	if err := mem.MkdirAll("a", 0o755); err != nil {
		t.Fatal(err)
	}
	disk := vfstest.NewFault(mem)
	syncs := 0
	mem.SetHook(func(op vfstest.Op) {
		if op.Kind == vfstest.OpSyncDir {
			syncs++
		}
	})
	var d dirSyncCache
	first := d.tick()
	second := d.tick()
	step := func(when uint64, want int) {
		t.Helper()
		if err := d.sync(disk, "a", when); err != nil {
			t.Fatal(err)
		}
		if syncs != want {
			t.Errorf("%d syncs, want %d", syncs, want)
		}
	}
	step(first, 1)
	step(second, 1) // covered by the previous sync
	third := d.tick()
	step(third, 2)
	step(first, 2)
	fourth := d.tick()
	disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpSyncDir }, Nth: 1, Err: errors.New("no")})
	if err := d.sync(disk, "a", fourth); err == nil {
		t.Error("sync succeeded despite an injected error")
	}
	step(fourth, 3) // the failed sync was not cached
	for i := range maxKnownDirs + 1 {
		d.lastSync[strings.Repeat("x", i)] = 1
	}
	step(d.tick(), 4)
	if len(d.lastSync) > maxKnownDirs {
		t.Errorf("cache has %d directories, over its limit", len(d.lastSync))
	}
}

func TestSharedParentDirectoriesAreSyncedOnce(t *testing.T) {
	mem := vfstest.NewMem()
	e := newEnv(t, mem)
	dirs := map[string]int{}
	mem.SetHook(func(op vfstest.Op) {
		if op.Kind == vfstest.OpSyncDir {
			dirs[op.Path]++
		}
	})
	var logs []*Log
	for i := range int32(10) {
		l := e.openAt(fmt.Sprint(testTopicDir+"/", i), i)
		mustAppend(t, l, batchSpec{})
		logs = append(logs, l)
	}
	for _, l := range logs {
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
	}
	for _, dir := range []string{testTopicDir, "data/shards", "data"} {
		if dirs[dir] != 1 {
			t.Errorf("%s was synced %d times", dir, dirs[dir])
		}
	}
	for i := range logs {
		if dir := fmt.Sprint(testTopicDir+"/", i); dirs[dir] != 1 {
			t.Errorf("%s was synced %d times", dir, dirs[dir])
		}
	}
}
