package recovery

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/felixlog/felix/internal/vfs"
)

// quarantine keeps the files that one repair replaces, under their paths relative to the data directory.
type quarantine struct{ dataDir, dir string }

func newQuarantine(dataDir string, now time.Time) quarantine {
	return quarantine{dataDir, filepath.Join(dataDir, "quarantine", now.UTC().Format("20060102T150405.000Z"))}
}

// move moves a file or directory into the quarantine, if it exists. name is relative to the data directory.
func (q quarantine) move(name string) error {
	from, to := filepath.Join(q.dataDir, name), filepath.Join(q.dir, name)
	if _, err := os.Lstat(from); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err := vfs.MkdirAllSync(filepath.Dir(to)); err != nil {
		return err
	}
	return rename(from, to)
}

// keep adds the file at path to the quarantine. It prefers a hard link, which needs no space, so the caller must
// replace the file instead of modifying it.
func (q quarantine) keep(path string) error {
	name, err := filepath.Rel(q.dataDir, path)
	if err != nil {
		return err
	}
	to := filepath.Join(q.dir, name)
	if err := vfs.MkdirAllSync(filepath.Dir(to)); err != nil {
		return err
	}
	if os.Link(path, to) == nil {
		return vfs.OS{}.SyncDir(filepath.Dir(to))
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(writeFile(to, f), f.Close())
}
