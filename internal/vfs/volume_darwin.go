package vfs

// OpenVolume implements VolumeFS. macOS has no syncfs.
func (OS) OpenVolume(string) (Volume, error) { return nil, ErrNoSyncfs }

// FileSystem implements Disk.
func (OS) FileSystem(string) FileSystem { return OtherFileSystem }
