package vfs

import (
	"errors"
	"io"
	"os"
	"syscall"
	"unsafe"
)

const (
	// directAlignment satisfies the requirement of O_DIRECT on all common devices.
	directAlignment = 4096
	// directReadBytes limits each read, so that a sync does not wait long for the device.
	directReadBytes = 128 << 10
)

// OpenUncached opens a file for reads that come from the device, and neither use nor fill the page cache. Where the
// system does not support that, it opens the file normally. The result is not safe for concurrent use.
func OpenUncached(fs FS, name string) (File, error) {
	f, err := fs.OpenFile(name, os.O_RDONLY|openDirect, 0)
	if err == nil {
		b := make([]byte, directReadBytes+directAlignment)
		skip := -uintptr(unsafe.Pointer(&b[0])) % directAlignment
		u := &uncachedFile{File: f, buffer: b[skip:][:directReadBytes]}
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
		skip := int((off + int64(n)) % directAlignment)
		size := min(len(f.buffer), (skip+len(p)-n+directAlignment-1)/directAlignment*directAlignment)
		got, err := f.File.ReadAt(f.buffer[:size], off+int64(n-skip))
		n += copy(p[n:], f.buffer[min(skip, got):got])
		if got%directAlignment != 0 {
			err = io.EOF // the attempt to read on from there may have failed for its alignment
		}
		if err != nil && n < len(p) {
			return n, err
		}
	}
	return n, nil
}
