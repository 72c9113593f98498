package vfs

import "errors"

const openDirect = 0

// OS is not an FS on Windows, where only felixctl runs.
type OS struct{}

// SyncDir fails, because Windows cannot sync a directory.
func (OS) SyncDir(string) error {
	return errors.New("durable writes to a directory are not supported on Windows")
}
