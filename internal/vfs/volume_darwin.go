package vfs

// OpenVolume implements VolumeFS. macOS has no syncfs.
func (OS) OpenVolume(string) (Volume, error) { return nil, ErrNoSyncfs }
