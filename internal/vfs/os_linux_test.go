package vfs

import (
	"strings"
	"syscall"
	"testing"
)

func TestSpaceCountsFragmentsLikeDF(t *testing.T) {
	got := spaceOf(&syscall.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 100, Bavail: 10})
	if got.TotalBytes != 409600 || got.FreeBytes != 40960 {
		t.Errorf("got %+v", got)
	}
}

func TestUnsupportedDirectorySyncNamesARemedy(t *testing.T) {
	if err := (OS{}).SyncDir("/proc/self"); err == nil || !strings.Contains(err.Error(), "local disk") {
		t.Errorf("got %v", err)
	}
}
