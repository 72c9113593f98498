package datadir

import (
	"os"
	"path/filepath"
	"testing"
)

func TestHasEntries(t *testing.T) {
	dir := t.TempDir()
	for name, want := range map[string]bool{"missing": false, "empty": false, "full": true} {
		path := filepath.Join(dir, name)
		if name != "missing" {
			if err := os.Mkdir(path, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if name == "full" {
			if err := os.WriteFile(filepath.Join(path, "x"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := HasEntries(path); err != nil || got != want {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, want)
		}
	}
}
