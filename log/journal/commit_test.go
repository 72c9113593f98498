package journal

import (
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func TestRewriteResumesAfterDescriptorsReturn(t *testing.T) {
	disk := vfstest.NewFault(newDisk(t))
	j := open(t, disk, Options{RewriteBytes: 1})
	disk.Add(vfstest.Rule{Err: syscall.EMFILE, Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpSyncDir }})
	if err := j.SetStart(shard(1), 1); err != nil { // durable before the rewrite starts
		t.Fatal(err)
	}
	if err := j.SetStart(shard(1), 2); errcode.Of(err) != errcode.Overloaded {
		t.Fatalf("update before the rewrite is durable: %v, want Overloaded", err)
	}
	disk.Clear()
	if err := j.SetStart(shard(1), 3); err != nil {
		t.Fatal(err)
	}
	if files, err := disk.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("journal files: %v, %v; want one", files, err)
	}
	if got := open(t, disk, Options{}).Get(shard(1)).Start; got != 3 {
		t.Errorf("start offset after reopening is %d, want 3", got)
	}
}
