package objectstore

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/felixlog/felix/internal/vfs"
)

// directory stores each object as a file that only its owner can read.
type directory struct{ root string }

// Put implements Store.
func (d *directory) Put(_ context.Context, name string, data []byte) error {
	file := filepath.Join(d.root, name)
	dir := filepath.Dir(file)
	if err := vfs.MkdirAllSync(dir); err != nil {
		return err
	}
	if err := replaceFile(dir, file, data); err != nil {
		return err
	}
	return vfs.OS{}.SyncDir(dir)
}

// Get implements Store.
func (d *directory) Get(ctx context.Context, name string) ([]byte, error) {
	f, err := os.Open(filepath.Join(d.root, name))
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err := errors.Join(err, ctx.Err()); err != nil {
		return nil, err
	}
	return readObject(f, info.Size())
}

// List implements Store.
func (d *directory) List(_ context.Context, dir string) (map[string]int64, error) {
	sizes := map[string]int64{}
	return sizes, fs.WalkDir(os.DirFS(d.root), filepath.Clean(dir), func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			var info fs.FileInfo
			if info, err = e.Info(); err == nil {
				sizes[name] = info.Size()
			}
		}
		return ignoreMissing(err)
	})
}

// Delete implements Store.
func (d *directory) Delete(_ context.Context, name string) error {
	file := filepath.Join(d.root, name)
	err := os.Remove(file)
	if err == nil {
		err = vfs.OS{}.SyncDir(filepath.Dir(file))
		_ = os.Remove(filepath.Dir(file)) // succeeds only if it is empty
	}
	return ignoreMissing(err)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
