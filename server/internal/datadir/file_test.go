package datadir

import (
	"os"
	"path/filepath"
	"testing"
)

func TestHasEntriesIgnoresForeignNames(t *testing.T) {
	for name, want := range map[string]bool{"": false, "raft": false, "raft/lost+found": false, "raft/snapshots": true} {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
		if got, err := HasEntries(dir, "raft"); err != nil || got != want {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, want)
		}
	}
}
