package recovery

import (
	"errors"
	"os"
	"path/filepath"
	"time"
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
	if err := makeDirs(filepath.Dir(to)); err != nil {
		return err
	}
	return rename(from, to)
}

// copy copies the file at path into the quarantine.
func (q quarantine) copy(path string) error {
	name, err := filepath.Rel(q.dataDir, path)
	if err != nil {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(writeFile(filepath.Join(q.dir, name), f), f.Close())
}
