package vfs

import (
	"errors"
	"io"
	"os"
	"syscall"
	"unsafe"
)

const (
	// DirectAlignment satisfies the requirement of O_DIRECT on all common devices.
	DirectAlignment = 4096
	// directReadBytes limits each read, so that a sync does not wait long for the device.
	directReadBytes = 128 << 10
)

// AlignedBuffer returns n bytes whose address is a multiple of DirectAlignment.
func AlignedBuffer(n int) []byte {
	b := make([]byte, n+DirectAlignment)
	skip := -uintptr(unsafe.Pointer(&b[0])) % DirectAlignment
	return b[skip:][:n:n]
}

// OpenDirect opens a file whose writes bypass the page cache. Their position, length and memory must be multiples of
// DirectAlignment, and they still need a sync. Where the system does not support that, it opens the file normally.
func OpenDirect(fs FS, name string, flag int) (File, error) {
	f, err := fs.OpenFile(name, flag|openDirect, 0o600)
	if errors.Is(err, syscall.EINVAL) {
		return fs.OpenFile(name, flag, 0o600)
	}
	return f, err
}

// OpenUncached opens a file for reads that come from the device, and neither use nor fill the page cache. Where the
// system does not support that, it opens the file normally. The result is not safe for concurrent use.
func OpenUncached(fs FS, name string) (File, error) {
	f, err := fs.OpenFile(name, os.O_RDONLY|openDirect, 0)
	if err == nil {
		u := &uncachedFile{File: f, buffer: AlignedBuffer(directReadBytes)}
		// Some file systems accept the flag, but reject the reads.
		if _, err = u.ReadAt(make([]byte, 1), 0); !errors.Is(err, syscall.EINVAL) {
			return u, nil
		}
		_ = f.Close() // nothing was written
	}
	if errors.Is(err, syscall.EINVAL) {
		return fs.OpenFile(name, os.O_RDONLY, 0)
	}
	return nil, err
}

// uncachedFile aligns the position, length and memory of each read.
type uncachedFile struct {
	File
	buffer []byte
}

// ReadAt implements File.
func (f *uncachedFile) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		skip := int((off + int64(n)) % DirectAlignment)
		size := min(len(f.buffer), (skip+len(p)-n+DirectAlignment-1)/DirectAlignment*DirectAlignment)
		got, err := f.File.ReadAt(f.buffer[:size], off+int64(n-skip))
		n += copy(p[n:], f.buffer[min(skip, got):got])
		if got%DirectAlignment != 0 {
			err = io.EOF // the attempt to read on from there may have failed for its alignment
		}
		if err != nil && n < len(p) {
			return n, err
		}
	}
	return n, nil
}
