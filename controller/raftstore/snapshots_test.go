package raftstore

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// Only the owner can access the store's files, including snapshots that had wider permissions.
func TestFilesArePrivate(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "raft")
	open := func() *controller.Controller {
		c, err := controller.Open(t.Context(),
			controller.Options{
				Store: Opener(Options{
					Dir: dir, Node: "n1", SnapshotEntries: 5, SnapshotInterval: 5 * time.Millisecond,
				}),
			})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	check := func() (snapshots int) {
		t.Helper()
		err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if os.IsNotExist(err) {
				return nil // a snapshot was deleted concurrently
			}
			if err != nil {
				return err
			}
			info, err := e.Info()
			if err == nil && info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s has mode %v", path, info.Mode())
			}
			if err == nil && e.Name() == "state.bin" {
				snapshots++
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return snapshots
	}
	c := open()
	testutil.Eventually(t, "a snapshot is written", func() bool {
		if _, err := c.Propose(t.Context(), metadata.AllocateProducerIDs{Count: 1}); err != nil {
			t.Fatal(err)
		}
		entries, err := os.ReadDir(filepath.Join(dir, snapshotsName))
		return err == nil && len(entries) > 0 && filepath.Ext(entries[0].Name()) == ""
	})
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if check() == 0 {
		t.Error("no snapshot found")
	}
	// Simulate a copy that did not preserve the permissions.
	err := filepath.WalkDir(filepath.Join(dir, snapshotsName), func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		mode := os.FileMode(0o644)
		if e.IsDir() {
			mode = 0o755
		}
		return os.Chmod(path, mode)
	})
	if err != nil {
		t.Fatal(err)
	}
	c = open()
	check()
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestSnapshotsOfAnotherUserKeepTheirPermissions(t *testing.T) {
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o770); err != nil {
		t.Fatal(err)
	}
	for cause, tolerated := range map[error]bool{syscall.EPERM: true, syscall.EIO: false} {
		if err := restrictPermissions(dir, func(string, fs.FileMode) error { return cause }); (err == nil) != tolerated {
			t.Errorf("chmod fails with %v: got %v", cause, err)
		}
	}
}
