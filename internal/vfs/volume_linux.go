package vfs

import (
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// osVolume implements Volume with a directory descriptor. syncfs reports only errors that occurred after the
// descriptor was opened.
type osVolume struct {
	fd  atomic.Int32
	dir string
}

// FileSystem implements Disk.
func (OS) FileSystem(dir string) FileSystem {
	var st unix.Statfs_t
	if retryOnEINTR(func() error { return unix.Statfs(dir, &st) }) != nil {
		return OtherFileSystem
	}
	switch uint32(st.Type) {
	case unix.EXT4_SUPER_MAGIC:
		return Ext4
	case unix.XFS_SUPER_MAGIC:
		return XFS
	case unix.BTRFS_SUPER_MAGIC:
		return Btrfs
	default:
		return OtherFileSystem
	}
}

// OpenVolume implements VolumeFS. Kernels before 5.8 do not report errors from syncfs, so it is not used there. Nor is
// it used on an unknown file system: on FUSE and on shared folders it can report success without syncing.
func (o OS) OpenVolume(dir string) (Volume, error) {
	var name unix.Utsname
	if err := unix.Uname(&name); err != nil || !kernelAtLeast(name.Release[:], 5, 8) {
		return nil, ErrNoSyncfs
	}
	var fd int
	err := retryOnEINTR(func() (err error) {
		fd, err = unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		return err
	})
	if err != nil {
		return nil, pathError("open", dir, err)
	}
	if o.FileSystem(dir) == OtherFileSystem {
		_ = unix.Close(fd)
		return nil, ErrNoSyncfs
	}
	w := &osVolume{dir: dir}
	w.fd.Store(int32(fd))
	return w, nil
}

// Sync implements Volume.
func (w *osVolume) Sync() error {
	fd := int(w.fd.Load())
	if err := retryOnEINTR(func() error { return unix.Syncfs(fd) }); err != nil {
		return pathError("syncfs", w.dir, err)
	}
	// Before Linux 5.17, syncfs ignores a failed commit of the file system's journal. An ordinary sync reports it.
	return pathError("fsync", w.dir, retryOnEINTR(func() error { return fsync(fd) }))
}

// Close implements Volume.
func (w *osVolume) Close() error {
	return pathError("close", w.dir, unix.Close(int(w.fd.Swap(-1))))
}

// kernelAtLeast reports whether a kernel release such as "6.1.0-13-amd64" is at least major.minor.
func kernelAtLeast(release []byte, major, minor int) bool {
	var got [2]int
	at := 0
	for _, c := range release {
		if c >= '0' && c <= '9' {
			got[at] = got[at]*10 + int(c-'0')
			continue
		}
		if at++; at == len(got) {
			break
		}
	}
	return got[0] > major || got[0] == major && got[1] >= minor
}

// pathError wraps a non-nil err in an *os.PathError.
func pathError(op, dir string, err error) error {
	if err == nil {
		return nil
	}
	return &os.PathError{Op: op, Path: dir, Err: err}
}
