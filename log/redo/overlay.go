package redo

import (
	"io"
	"os"
	"sort"

	"github.com/felixlog/felix/internal/vfs"
)

// Overlay returns a view of fsys in which the named files read as if their entries had been replayed. The entries of
// each file must be sorted by position. The view is only for reading.
func Overlay(fsys vfs.FS, files map[string][]Entry) vfs.FS {
	if len(files) == 0 {
		return fsys
	}
	return overlayFS{fsys, files}
}

type overlayFS struct {
	vfs.FS
	files map[string][]Entry
}

// OpenFile implements vfs.FS.
func (o overlayFS) OpenFile(name string, flag int, perm os.FileMode) (vfs.File, error) {
	f, err := o.FS.OpenFile(name, flag, perm)
	entries := o.files[name]
	if err != nil || len(entries) == 0 {
		return f, err
	}
	view := &overlayFile{File: f, entries: entries}
	for i := range entries {
		view.end = max(view.end, entries[i].End())
	}
	return view, nil
}

type overlayFile struct {
	vfs.File
	entries []Entry
	end     int64 // of all entries
}

// Size implements vfs.File.
func (f *overlayFile) Size() (int64, error) {
	size, err := f.File.Size()
	return max(size, f.end), err
}

// PageCache implements vfs.File. The page cache lacks the entries.
func (f *overlayFile) PageCache() vfs.PageCache { return nil }

// ReadAt implements vfs.File.
func (f *overlayFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if err != nil && err != io.EOF { //nolint:errorlint // ReadAt returns it unwrapped
		return 0, err
	}
	if extended := int(min(int64(len(p)), f.end-off)); extended > n {
		clear(p[n:extended])
		n = extended
	}
	// Entries may overlap, but none that starts earlier than this can reach off.
	first := sort.Search(len(f.entries), func(i int) bool { return f.entries[i].Position+maxRoundBytes > off })
	for _, e := range f.entries[first:] {
		from, to := max(e.Position, off), min(e.End(), off+int64(n))
		if e.Position >= off+int64(n) {
			break
		}
		if from < to {
			copy(p[from-off:], e.Data[from-e.Position:to-e.Position])
		}
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
