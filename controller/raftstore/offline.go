package raftstore

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Stored describes a closed store.
type Stored struct {
	Voters []ids.NodeID
	// Incomplete reports that the member was still copying the log from the leader.
	Incomplete bool
}

// Load verifies the closed store in dir and replays it into m without modifying any file. That includes entries
// that may not be committed. The error matches fs.ErrNotExist if there is no database.
func Load(dir string, m controller.Machine) (stored Stored, err error) {
	path := filepath.Join(dir, dbName)
	if info, err := os.Stat(path); err != nil {
		return Stored{}, err
	} else if info.Size() == 0 {
		return Stored{}, fmt.Errorf("%w: %s is empty", errCorrupt, dbName)
	}
	if err := verifySeal(dir); err != nil {
		return Stored{}, err
	}
	snapshot, err := loadSnapshot(filepath.Join(dir, snapshotsName), m)
	if err != nil {
		return Stored{}, err
	}
	err = catchCorruption(func() error {
		db, err := raftboltdb.New(raftboltdb.Options{
			Path: path, BoltOptions: &bbolt.Options{Timeout: lockTimeout, ReadOnly: true, PreLoadFreelist: true},
		})
		if err != nil {
			return err
		}
		defer func() { _ = db.Close() }() // read-only
		logs := &logStore{db: db}
		withheld, err := logs.GetUint64([]byte(keyWithheld))
		stored.Incomplete = withheld != 0
		if err := cmp.Or(err, logs.readTermAndVote()); err != nil {
			return err
		}
		return replayLog(db, snapshot.Index, &snapshot.Configuration, m)
	})
	for _, s := range snapshot.Configuration.Servers {
		if s.Suffrage == raft.Voter {
			stored.Voters = append(stored.Voters, ids.NodeID(s.ID))
		}
	}
	if err == nil && len(stored.Voters) == 0 && !stored.Incomplete {
		err = fmt.Errorf("%w: it names no members", errCorrupt)
	}
	return stored, err
}

// replayLog verifies all entries, and applies those after index covered to m and conf.
func replayLog(db *raftboltdb.BoltStore, covered uint64, conf *raft.Configuration, m controller.Machine) error {
	last, _, err := verify(db)
	if err != nil {
		return err
	}
	if last.Index > 0 && last.Index < covered {
		return fmt.Errorf("%w: it ends at entry %d, before the snapshot at %d", errCorrupt, last.Index, covered)
	}
	var e raft.Log
	for i := covered + 1; i <= last.Index; i++ {
		if err := readEntry(db, i, &e); errors.Is(err, raft.ErrLogNotFound) {
			return fmt.Errorf("%w: no intact snapshot covers entry %d", errCorrupt, i)
		} else if err != nil {
			return err
		}
		if e.Type == raft.LogConfiguration {
			*conf = raft.DecodeConfiguration(e.Data)
		}
		if e.Type == raft.LogCommand {
			if _, err := m.Apply(i, e.Data); err != nil {
				return err
			}
		}
	}
	return nil
}

// snapshotMeta is the content of a snapshot's meta.json.
type snapshotMeta struct {
	raft.SnapshotMeta
	CRC []byte
}

// loadSnapshot restores m from the snapshot that raft would choose, if there is any. It reads the files directly,
// because opening a raft.FileSnapshotStore writes to its directory.
func loadSnapshot(dir string, m controller.Machine) (raft.SnapshotMeta, error) {
	list, err := listSnapshots(dir)
	if len(list) == 0 {
		return raft.SnapshotMeta{}, err
	}
	for _, meta := range list[:min(len(list), keptSnapshots)] {
		state, err := os.ReadFile(filepath.Join(dir, meta.ID, "state.bin"))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return raft.SnapshotMeta{}, err
		}
		if bytes.Equal(putUint64(crc64.Checksum(state, crc64.MakeTable(crc64.ECMA))), meta.CRC) {
			return meta.SnapshotMeta, m.Restore(bytes.NewReader(state))
		}
	}
	return raft.SnapshotMeta{}, fmt.Errorf("%w: no snapshot matches its checksum", errCorrupt)
}

// listSnapshots returns the complete snapshots in dir, newest first.
func listSnapshots(dir string) ([]snapshotMeta, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var list []snapshotMeta
	for _, e := range entries {
		if !e.IsDir() || strings.HasSuffix(e.Name(), ".tmp") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, e.Name(), "meta.json"))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		var meta snapshotMeta
		if json.Unmarshal(text, &meta) != nil {
			continue // raft skips it too
		}
		// The file has no checksum, but the directory name repeats its term and index.
		if meta.ID != e.Name() || !strings.HasPrefix(meta.ID, fmt.Sprintf("%d-%d-", meta.Term, meta.Index)) ||
			meta.Version != raft.SnapshotVersionMax {
			return nil, fmt.Errorf("%w: snapshot %s has an invalid meta.json", errCorrupt, e.Name())
		}
		list = append(list, meta)
	}
	slices.SortFunc(list, func(a, b snapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.ID, a.ID))
	})
	return list, nil
}

// IsOwnName reports whether an entry of a store's directory belongs to the store. The directory may be a volume, on
// which other programs create entries too.
func IsOwnName(name string) bool { return strings.HasPrefix(name, "raft.") || name == snapshotsName }

// Create durably writes a single-member store whose state is snapshot as of log position index. dir must hold no
// store. If the new one replaces a group, index must come from NextLineage.
func Create(dir string, node ids.NodeID, index uint64, snapshot []byte) error {
	term := lineage(index)<<lineageShift + 1
	if err := os.Mkdir(dir, dirMode); err != nil && !errors.Is(err, fs.ErrExist) { // it may be a mount point
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return IsOwnName(e.Name()) }) {
		return fmt.Errorf("raftstore: %s: %w", dir, fs.ErrExist)
	}
	files, err := raft.NewFileSnapshotStore(dir, keptSnapshots, io.Discard)
	if err != nil {
		return err
	}
	self := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(node), Address: raft.ServerAddress(node)}
	_, network := raft.NewInmemTransport(self.Address)
	sink, err := files.Create(raft.SnapshotVersionMax, index, term, raft.Configuration{Servers: []raft.Server{self}}, 1,
		network)
	if err != nil {
		return err
	}
	write := snapshotFunc(func(w io.Writer) error { _, err := w.Write(snapshot); return err })
	if err := write.Persist(sink); err != nil {
		return err
	}
	db, err := openDB(filepath.Join(dir, dbName), false)
	if err != nil {
		return err
	}
	return errors.Join(db.SetUint64([]byte(keyCurrentTerm), term), db.Close(),
		restrictPermissions(filepath.Join(dir, snapshotsName), os.Chmod), // the rest of dir may be another program's
		syncFile(filepath.Join(dir, snapshotsName, sink.ID())), syncFile(dir))
}

// lineageShift splits a term. The upper bits count the forced recoveries of the group, and members communicate only
// within one lineage. Members that were left behind by a recovery therefore cannot overwrite the recovered log.
const lineageShift = metadata.LineageShift

func lineage(term uint64) uint64 { return term >> lineageShift }

// NextLineage returns the log position at which a group continues after a forced recovery from position index.
func NextLineage(index uint64) uint64 { return (lineage(index) + 1) << lineageShift }
