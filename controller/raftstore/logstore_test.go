package raftstore

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/felixlog/felix/controller"
)

func voter(id string) raft.Server {
	return raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id), Address: raft.ServerAddress(id)}
}

func openLogStore(t *testing.T, dir string) *logStore {
	t.Helper()
	db, err := openDB(filepath.Join(dir, dbName), false)
	if err != nil {
		t.Fatal(err)
	}
	l, err := newLogStore(db, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func readTerm(t *testing.T, l *logStore, key string) uint64 {
	t.Helper()
	v, err := l.GetUint64([]byte(key))
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// A single member keeps its term and vote in memory, recovers the term from the last entry, and persists both once a
// second member is added.
func TestSingleMemberDefersTermAndVote(t *testing.T) {
	dir := t.TempDir()
	if err := createFiles(dir, voter("a"), nil); err != nil {
		t.Fatal(err)
	}
	l := openLogStore(t, dir)
	if !l.singleMember {
		t.Fatal("log with one server is not in single-member mode")
	}
	set := func(l *logStore, key string, v uint64) {
		t.Helper()
		if err := l.SetUint64([]byte(key), v); err != nil {
			t.Fatal(err)
		}
	}
	set(l, keyCurrentTerm, 5)
	set(l, keyLastVoteTerm, 5)
	if err := l.Set([]byte(keyLastVoteCand), []byte("a")); err != nil {
		t.Fatal(err)
	}
	if got := readTerm(t, l, keyCurrentTerm); got != 5 {
		t.Errorf("current term %d, want 5", got)
	}
	if err := l.StoreLog(&raft.Log{Index: 2, Term: 5, Type: raft.LogNoop}); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil { // loses the deferred values, like a crash
		t.Fatal(err)
	}
	l = openLogStore(t, dir)
	if got := readTerm(t, l, keyCurrentTerm); got != 5 {
		t.Errorf("current term after a crash %d, want that of the last entry, 5", got)
	}
	if got := readTerm(t, l, keyLastVoteTerm); got != 0 {
		t.Errorf("vote term after a crash is %d, want 0", got)
	}
	set(l, keyCurrentTerm, 6)
	set(l, keyLastVoteTerm, 6)
	two := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{voter("a"), voter("b")}})
	if err := l.StoreLog(&raft.Log{Index: 3, Term: 6, Type: raft.LogConfiguration, Data: two}); err != nil {
		t.Fatal(err)
	}
	set(l, keyCurrentTerm, 7)
	set(l, keyLastVoteTerm, 7)
	if err := errors.Join(l.checkDurable(), l.Close()); err != nil { // checkDurable precedes every message
		t.Fatal(err)
	}
	l = openLogStore(t, dir)
	if got, vote := readTerm(t, l, keyCurrentTerm), readTerm(t, l, keyLastVoteTerm); got != 7 || vote != 7 {
		t.Errorf("with two members, term %d and vote %d after a crash, want 7 and 7", got, vote)
	}
}

// This test simulates a disk failure by closing the database. All later proposals fail, and acknowledged commands
// survive a restart.
func TestWriteFailureIsPermanent(t *testing.T) {
	dir := t.TempDir()
	c, st := openControllerAndStore(t, dir)
	registerNode(t, c, true)
	createTopics(t, c, newTopics(1, 1))
	if err := st.logs.db.Close(); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, err := c.Propose(t.Context(), newTopics(1, 1)); !errors.Is(err, controller.ErrStopped) {
			t.Errorf("Propose after a disk failure: %v, want ErrStopped", err)
		}
	}
	_ = c.Close() // the database is closed already
	c = openController(t, dir)
	defer func() { _ = c.Close() }()
	if c.Image().Topic("default", "default", "topic-00000") == nil {
		t.Error("acknowledged topic was lost")
	}
}

func openControllerAndStore(t *testing.T, dir string) (*controller.Controller, *Store) {
	t.Helper()
	var st *Store
	opener := Opener(Options{Dir: dir, Node: "n1"})
	c, err := controller.Open(t.Context(),
		controller.Options{Store: func(ctx context.Context, m controller.Machine, first [][]byte) (controller.Store,
			error,
		) {
			s, err := opener(ctx, m, first)
			if err == nil {
				st = s.(*Store)
			}
			return s, err
		}})
	if err != nil {
		t.Fatal(err)
	}
	return c, st
}

func TestFullDiskIsPermanentOnlyAfterSync(t *testing.T) {
	dir := t.TempDir()
	if err := createFiles(dir, voter("a"), nil); err != nil {
		t.Fatal(err)
	}
	l := openLogStore(t, dir)
	err := l.update(func() error { return &fs.PathError{Op: "write", Err: syscall.ENOSPC} })
	if !errors.Is(err, controller.ErrDiskFull) {
		t.Errorf("failed write: %v, want ErrDiskFull", err)
	}
	if err := l.StoreLog(&raft.Log{Index: 2, Term: 1, Type: raft.LogNoop}); err != nil {
		t.Errorf("write after space returned: %v", err)
	}
	if err := l.update(func() error { return syscall.ENOSPC }); !errors.Is(err, controller.ErrStopped) {
		t.Errorf("failed sync: %v, want ErrStopped", err)
	}
	if err := l.SetUint64([]byte(keyCurrentTerm), 2); err != nil {
		t.Errorf("storing a term failed, which makes raft panic: %v", err)
	}
}
