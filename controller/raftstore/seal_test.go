package raftstore

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// The seal from a clean shutdown must not cause a false corruption error after a later crash.
func TestSealIsRemovedOnOpen(t *testing.T) {
	dir := t.TempDir()
	c := openController(t, dir)
	registerNode(t, c, true)
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	c = openController(t, dir)
	createTopics(t, c, newTopics(1, 1))
	image := t.TempDir()
	// The database is idle, so a copy is equivalent to a crash.
	if err := os.CopyFS(image, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(image, sealName)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an open store has a seal: %v", err)
	}
	c = openController(t, image)
	defer func() { _ = c.Close() }()
	if c.Image().TopicCount() != 1 {
		t.Error("topic was lost")
	}
	for _, torn := range [][]byte{nil, []byte("x"), bytes.Repeat([]byte{7}, sealBytes)} {
		if err := os.WriteFile(filepath.Join(dir, sealName), torn, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := verifyAndRemoveSeal(dir); err != nil {
			t.Errorf("torn seal of %d bytes was not ignored: %v", len(torn), err)
		}
	}
}

// A killed process may have removed the seal without a sync. Only a failure shows that its successor syncs.
func TestDirectoryIsSyncedEvenWithoutASeal(t *testing.T) {
	dir := t.TempDir()
	if err := verifyAndRemoveSeal(dir); err != nil {
		t.Error(err)
	}
	if err := verifyAndRemoveSeal(filepath.Join(dir, "missing")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want the error of the sync", err)
	}
}
