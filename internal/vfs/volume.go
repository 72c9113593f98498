package vfs

import "errors"

// ErrNoSyncfs is returned by OpenVolume if the platform has no syncfs call that reports write errors.
var ErrNoSyncfs = errors.New("vfs: syncfs is not supported")

// VolumeFS is an FS that may support syncfs, which syncs many files with one file system journal commit.
type VolumeFS interface {
	FS
	// OpenVolume opens the mounted file system that contains dir, or returns ErrNoSyncfs.
	OpenVolume(dir string) (Volume, error)
}

// Volume is a handle for syncing an entire mounted file system.
type Volume interface {
	// Sync makes all earlier writes and directory changes durable. It returns an error if any write-back failed since
	// OpenVolume or the last Sync. To find the affected files, sync them individually.
	Sync() error
	// Close releases the handle. It must not overlap Sync.
	Close() error
}

// FileSystem is a type of file system.
type FileSystem uint8

// The file systems that Felix treats specially.
const (
	OtherFileSystem FileSystem = iota
	Ext4
	XFS
	Btrfs
)
