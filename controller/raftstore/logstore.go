package raftstore

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/vfs"
)

// Keys under which hashicorp/raft keeps its term and vote.
const (
	keyCurrentTerm   = "CurrentTerm"
	keyLastVoteTerm  = "LastVoteTerm"
	keyLastVoteCand  = "LastVoteCand"
	errTextNotStored = "not found" // raft matches this error by its text
)

var errNotStored = errors.New(errTextNotStored)

// logStore implements raft.LogStore and raft.StableStore on top of raft-boltdb. Any write error other than a full
// disk fails all later writes, because the state of the disk is unknown. In a single-member cluster it keeps the term
// and vote in memory; see the package comment.
type logStore struct {
	db        *raftboltdb.BoltStore
	onFailure func(error)          // called once, with the first fatal error
	reserve   *diskreserve.Reserve // may be nil

	mu           sync.Mutex
	err          error             // the first fatal error
	singleMember bool              // the latest configuration has one server
	pending      map[string][]byte // term and vote values not yet written to db
	lastTerm     uint64            // term of the last entry at open
}

// newLogStore verifies and wraps an open database. servers is the member count in the latest snapshot, used if the
// log has no configuration entry.
func newLogStore(db *raftboltdb.BoltStore, servers int, onFailure func(error)) (*logStore, error) {
	l := &logStore{db: db, onFailure: onFailure, pending: map[string][]byte{}}
	last, inLog, err := verify(db)
	if err != nil {
		return nil, err
	}
	if inLog > 0 {
		servers = inLog
	}
	l.lastTerm, l.singleMember = last.Term, servers == 1
	return l, nil
}

// setSingleMember records whether the cluster has only one member. If it has more, any pending term and vote are
// persisted.
func (l *logStore) setSingleMember(singleMember bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.singleMember = singleMember
	if singleMember {
		return nil
	}
	return l.writePendingLocked()
}

// update runs a write transaction. If the disk is full, it frees the reserved disk space and tries once more.
func (l *logStore) update(transaction func() error) error {
	if err := l.fatalError(); err != nil {
		return err
	}
	err := catchCorruption(transaction)
	if isRolledBack(err) {
		l.reserve.Release()
		err = catchCorruption(transaction)
	}
	if isRolledBack(err) {
		return controller.ErrDiskFull
	}
	return l.recordFailure(err)
}

// isRolledBack reports whether a transaction failed because a page write found the disk full. bbolt is copy-on-write,
// so the database is unchanged. The same error from a sync leaves the outcome unknown.
func isRolledBack(err error) bool {
	var pathErr *fs.PathError
	return errors.As(err, &pathErr) && pathErr.Op == "write" && vfs.IsDiskFull(err)
}

// recordFailure makes a non-nil err permanent and returns the store's first fatal error.
func (l *logStore) recordFailure(err error) error {
	if err == nil {
		return nil
	}
	l.mu.Lock()
	first := l.err == nil
	if first {
		l.err = fmt.Errorf("%w: %w", controller.ErrStopped, err)
	}
	err = l.err
	l.mu.Unlock()
	if first && l.onFailure != nil {
		l.onFailure(err)
	}
	return err
}

func (l *logStore) fatalError() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// FirstIndex implements raft.LogStore.
func (l *logStore) FirstIndex() (uint64, error) { return l.db.FirstIndex() }

// LastIndex implements raft.LogStore.
func (l *logStore) LastIndex() (uint64, error) { return l.db.LastIndex() }

// GetLog reads and verifies an entry. Corruption fails the store permanently, because raft would otherwise panic or
// skip the entry.
func (l *logStore) GetLog(index uint64, log *raft.Log) error {
	err := readEntry(l.db, index, log)
	if errors.Is(err, errCorrupt) {
		return l.recordFailure(err)
	}
	if errors.Is(err, raft.ErrLogNotFound) {
		return raft.ErrLogNotFound // raft compares by identity
	}
	return err
}

// StoreLog implements raft.LogStore.
func (l *logStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs writes and syncs entries. Raft calls it from one goroutine.
func (l *logStore) StoreLogs(entries []*raft.Log) error {
	if err := l.fatalError(); err != nil {
		return err
	}
	for _, e := range entries {
		if e.Type != raft.LogConfiguration {
			continue
		}
		// Persist the term and vote before a second member can depend on them.
		if err := l.setSingleMember(len(raft.DecodeConfiguration(e.Data).Servers) == 1); err != nil {
			return l.recordFailure(err)
		}
	}
	return l.update(func() error { return l.db.StoreLogs(withChecksums(entries)) })
}

// DeleteRange removes the entries from low to high, inclusive.
func (l *logStore) DeleteRange(low, high uint64) error {
	return l.update(func() error { return l.db.DeleteRange(low, high) })
}

// Set implements raft.StableStore. In a single-member cluster, writing the term and vote is deferred. That
// succeeds even after a fatal error, because raft panics if it cannot store a term.
func (l *logStore) Set(key, value []byte) error {
	l.mu.Lock()
	if l.singleMember && isTermOrVote(string(key)) {
		l.pending[string(key)] = append([]byte(nil), value...)
		l.mu.Unlock()
		return nil
	}
	l.mu.Unlock()
	return l.update(func() error { return l.db.Set(key, value) })
}

// Get implements raft.StableStore.
func (l *logStore) Get(key []byte) ([]byte, error) {
	l.mu.Lock()
	v, ok := l.pending[string(key)]
	l.mu.Unlock()
	if ok {
		return append([]byte(nil), v...), nil
	}
	v, err := l.db.Get(key)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, errNotStored
	}
	return v, err
}

// SetUint64 implements raft.StableStore.
func (l *logStore) SetUint64(key []byte, v uint64) error { return l.Set(key, putUint64(v)) }

// GetUint64 implements raft.StableStore. It returns 0 for a missing key. The current term is at least the term of the
// last entry.
func (l *logStore) GetUint64(key []byte) (uint64, error) {
	b, err := l.Get(key)
	switch {
	case errors.Is(err, errNotStored):
		b = putUint64(0)
	case err != nil:
		return 0, err
	case len(b) != 8:
		return 0, fmt.Errorf("stable value %q has %d bytes", key, len(b))
	}
	v := getUint64(b)
	if string(key) == keyCurrentTerm {
		v = max(v, l.lastTerm)
	}
	return v, nil
}

func isTermOrVote(key string) bool {
	return key == keyCurrentTerm || key == keyLastVoteTerm || key == keyLastVoteCand
}

// writePendingLocked persists the deferred term and then the deferred vote.
func (l *logStore) writePendingLocked() error {
	for _, key := range []string{keyCurrentTerm, keyLastVoteTerm, keyLastVoteCand} {
		v, ok := l.pending[key]
		if !ok {
			continue
		}
		if err := l.db.Set([]byte(key), v); err != nil {
			return fmt.Errorf("write %s: %w", key, err)
		}
		delete(l.pending, key)
	}
	return nil
}

// Close closes the database.
func (l *logStore) Close() error { return l.db.Close() }
