//go:build unix

package vfs

import "context"

// Disk is a file system that knows its capacity.
type Disk interface {
	VolumeFS
	// Space returns the capacity of the volume that contains dir.
	Space(dir string) (Space, error)
	// FileSystem returns the type of the volume that contains dir.
	FileSystem(dir string) FileSystem
}

// Space implements Disk.
func (OS) Space(dir string) (Space, error) { return VolumeSpace(dir) }

type diskKey struct{}

// WithDisk returns a context that carries v, which may be nil. A node that starts with it keeps its logs and its disk
// reserve on v. Tests use it for small and slow disks.
func WithDisk(ctx context.Context, v Disk) context.Context {
	return context.WithValue(ctx, diskKey{}, v)
}

// DiskFrom returns the volume that ctx carries, or else the operating system's.
func DiskFrom(ctx context.Context) Disk {
	if v, ok := ctx.Value(diskKey{}).(Disk); ok {
		return v
	}
	return OS{}
}
