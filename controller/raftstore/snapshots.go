package raftstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// privateSnapshots wraps a raft snapshot store to make its files accessible only to their owner. Snapshots contain
// signing key seeds, and raft creates world-readable files.
type privateSnapshots struct {
	raft.SnapshotStore
	dir string // the snapshots directory
}

// newPrivateSnapshots wraps store and restricts the permissions of existing snapshots.
func newPrivateSnapshots(store raft.SnapshotStore, dir string) (privateSnapshots, error) {
	s := privateSnapshots{store, filepath.Join(dir, snapshotsName)}
	return s, restrictPermissions(s.dir, os.Chmod)
}

// Create starts a snapshot and restricts its permissions before any data is written.
func (s privateSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration, configurationIndex uint64,
	trans raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, err
	}
	if err := restrictPermissions(s.dir, os.Chmod); err != nil {
		return nil, errors.Join(err, sink.Cancel())
	}
	return privateSink{sink, s.dir}, nil
}

// privateSink is a snapshot sink that restricts file permissions when it is closed.
type privateSink struct {
	raft.SnapshotSink
	dir string
}

// Close finishes the snapshot and restricts the permissions of any files created while closing.
func (s privateSink) Close() error {
	return errors.Join(s.SnapshotSink.Close(), restrictPermissions(s.dir, os.Chmod))
}

// restrictPermissions recursively removes group and other permissions under dir.
func restrictPermissions(dir string, chmod func(string, fs.FileMode) error) error {
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // raft deleted an old snapshot concurrently
		}
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			err = chmod(path, info.Mode().Perm()&0o700)
			if errors.Is(err, fs.ErrPermission) {
				// Another user owns the file and has shared it through its group, as Kubernetes does for fsGroup.
				return nil
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("raftstore: snapshots: %w", err)
	}
	return nil
}
