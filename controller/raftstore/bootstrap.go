package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

const (
	dbName  = "raft.db"
	tmpName = "raft.db.tmp"
	// snapshotsName is the directory that raft.FileSnapshotStore uses.
	snapshotsName = "snapshots"
	dirMode       = 0o700
	lockTimeout   = time.Second // wait for the database's file lock
	// initialBytes is the size to which a new database is zero-padded. Early transactions then overwrite allocated
	// blocks, which makes their syncs cheaper.
	initialBytes = 128 << 10
)

func putUint64(v uint64) []byte { return binary.BigEndian.AppendUint64(nil, v) }

func getUint64(b []byte) uint64 { return binary.BigEndian.Uint64(b) }

func openDB(path string, noSync bool) (*raftboltdb.BoltStore, error) {
	var db *raftboltdb.BoltStore
	err := catchCorruption(func() (err error) {
		db, err = raftboltdb.New(raftboltdb.Options{
			Path:        path,
			NoSync:      noSync,
			BoltOptions: &bbolt.Options{Timeout: lockTimeout, FreelistType: bbolt.FreelistMapType, NoGrowSync: noSync},
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return db, nil
}

// createFiles creates the database of a new single-member cluster, with commands as its first entries.
func createFiles(dir string, server raft.Server, commands [][]byte) error {
	entries := []*raft.Log{{
		Index: 1, Term: 1, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{server}}),
	}}
	for i, c := range commands {
		entries = append(entries, &raft.Log{Index: uint64(i + 2), Term: 1, Type: raft.LogCommand, Data: c})
	}
	return createDatabase(dir, entries, map[string][]byte{keyCurrentTerm: putUint64(1)})
}

// createDatabase creates a database with the given log entries and stable values. For crash safety it writes and syncs
// a temporary file, renames it, and syncs the directory and its parent.
func createDatabase(dir string, entries []*raft.Log, values map[string][]byte) error {
	tmp := filepath.Join(dir, tmpName)
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove leftover temporary database: %w", err)
	}
	if err := writeInitialLog(tmp, entries, values); err != nil {
		return fmt.Errorf("create %s: %w", tmp, err)
	}
	if err := syncFile(tmp); err != nil {
		return err
	}
	// Raft would create this directory without syncing its parent. It must be durable, because the log is truncated
	// after a snapshot.
	if err := os.MkdirAll(filepath.Join(dir, snapshotsName), dirMode); err != nil {
		return fmt.Errorf("create metadata log: %w", err)
	}
	if err := os.Rename(tmp, filepath.Join(dir, dbName)); err != nil {
		return fmt.Errorf("create metadata log: %w", err)
	}
	return errors.Join(syncFile(dir), syncFile(filepath.Dir(dir)))
}

func writeInitialLog(tmp string, entries []*raft.Log, values map[string][]byte) error {
	db, err := openDB(tmp, true)
	if err != nil {
		return err
	}
	for key, value := range values {
		err = errors.Join(err, db.Set([]byte(key), value))
	}
	err = errors.Join(err, db.StoreLogs(withChecksums(entries)), db.Close())
	if err != nil {
		return err
	}
	return pad(tmp)
}

// pad extends the file with zeros to initialBytes.
func pad(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Size() >= initialBytes {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(make([]byte, initialBytes-info.Size()), info.Size())
	return errors.Join(err, f.Close())
}

// syncFile syncs a file or directory.
func syncFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("sync %s: %w", path, err)
	}
	return nil
}
