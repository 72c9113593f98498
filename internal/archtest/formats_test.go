package archtest

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestEveryFormatHasStoredBytes(t *testing.T) {
	repo, found := os.DirFS(moduleRoot(t)), 0
	err := fs.WalkDir(repo, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (name == ".git" || name == "compat" || name == "data"):
			return fs.SkipDir
		case d.Name() != "FORMAT.md":
			return nil
		}
		found++
		dir := path.Join(path.Dir(name), testutil.FixtureDir)
		entries, _ := fs.ReadDir(repo, dir)
		if !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !e.IsDir() }) {
			t.Errorf("%s has no files: pin the formats of %s with testutil.Fixture", dir, name)
		}
		return nil
	})
	if err != nil || found == 0 {
		t.Fatalf("found %d formats: %v", found, err)
	}
}
