package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

// Options configures a Store.
type Options struct {
	// Dir is the store's directory. It is created with mode 0700 if it is missing.
	Dir string
	// Node is this member's raft server ID. It must not change for a given Dir.
	Node ids.NodeID
	// SnapshotEntries is the number of new entries that triggers a snapshot. The default is 500. The last 100 entries
	// stay in the log.
	SnapshotEntries uint64
	// SnapshotInterval is how often to check whether a snapshot is due. The default is 10 s.
	SnapshotInterval time.Duration
	// Reserve is released if a write finds the disk full. It may be nil.
	Reserve *diskreserve.Reserve

	Logger     *zap.Logger
	Registerer prometheus.Registerer // nil disables metrics
}

const (
	defaultSnapshotEntries  = 500
	defaultSnapshotInterval = 10 * time.Second
	keptEntries             = 100
	keptSnapshots           = 2
	// closeSnapshotEntries is the number of entries since the last snapshot at which Close takes a new one, to
	// shorten the next startup.
	closeSnapshotEntries = 50
)

func (o Options) withDefaults() Options {
	o.SnapshotEntries = cmp.Or(o.SnapshotEntries, defaultSnapshotEntries)
	o.SnapshotInterval = cmp.Or(o.SnapshotInterval, defaultSnapshotInterval)
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	return o
}

// Store implements controller.Store with a single-member Raft group.
type Store struct {
	logger    *zap.Logger
	metrics   *metrics
	raft      *raft.Raft
	fsm       *fsm
	logs      *logStore
	transport *transport
	self      raft.Server
	dir       string

	wg        sync.WaitGroup // the transport goroutine
	proposals sync.WaitGroup // goroutines waiting for a raft future
	mu        sync.Mutex
	closed    bool                  // guarded by mu
	failure   atomic.Pointer[error] // the first fatal error
}

// Opener returns a function that opens the store for controller.Open.
func Opener(opts Options) controller.OpenStore {
	return func(ctx context.Context, m controller.Machine, first [][]byte) (controller.Store, error) {
		return Open(ctx, opts, m, first)
	}
}

// Open opens the store in opts.Dir, or creates it with first as its initial commands. It returns once this member is
// the leader and m has applied the whole log. The caller must call Close.
func Open(ctx context.Context, opts Options, m controller.Machine, first [][]byte) (*Store, error) {
	opts = opts.withDefaults()
	if opts.Dir == "" || opts.Node == "" {
		return nil, errors.New("raftstore: Dir and Node are required")
	}
	self := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(opts.Node), Address: raft.ServerAddress(opts.Node)}
	if err := ensureDatabase(opts.Dir, self, first); err != nil {
		return nil, err
	}
	s := &Store{logger: opts.Logger.Named("raftstore"), self: self, dir: opts.Dir}
	s.fsm = newFSM(m, s.fail)
	if err := s.start(opts); err != nil {
		return nil, err
	}
	if err := s.catchUp(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// ensureDatabase creates the directory and the database if they do not exist.
func ensureDatabase(dir string, self raft.Server, first [][]byte) error {
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return fmt.Errorf("raftstore: %w", err)
	}
	switch _, err := os.Stat(filepath.Join(dir, dbName)); {
	case err == nil:
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("raftstore: %w", err)
	}
	// Snapshots without a database mean that the database was lost, not that the store is new.
	if left, err := os.ReadDir(filepath.Join(dir, snapshotsName)); err == nil && len(left) > 0 {
		return fmt.Errorf("raftstore: %s has snapshots but %s is missing: restore the directory from a backup",
			dir, dbName)
	}
	return createFiles(dir, self, first)
}

// start verifies and opens the database and snapshots, and starts raft.
func (s *Store) start(opts Options) error {
	if err := verifyAndRemoveSeal(opts.Dir); err != nil {
		return err
	}
	db, err := openDB(filepath.Join(opts.Dir, dbName), false)
	if err != nil {
		return err
	}
	logger := newRaftLogger(s.logger)
	files, err := raft.NewFileSnapshotStoreWithLogger(opts.Dir, keptSnapshots, logger)
	if err != nil {
		return errors.Join(fmt.Errorf("raftstore: snapshots: %w", err), db.Close())
	}
	snapshots, err := newPrivateSnapshots(files, opts.Dir)
	if err != nil {
		return errors.Join(err, db.Close())
	}
	if s.logs, err = newLogStore(db, snapshotMemberCount(snapshots), s.fail); err != nil {
		return errors.Join(fmt.Errorf("raftstore: %s: %w", filepath.Join(opts.Dir, dbName), err), db.Close())
	}
	s.logs.reserve = opts.Reserve
	// There are no other members yet, so use an unconnected in-memory transport.
	_, network := raft.NewInmemTransport(s.self.Address)
	s.transport = newTransport(network)
	conf := raft.DefaultConfig()
	conf.LocalID = s.self.ID
	conf.Logger = logger
	conf.SnapshotThreshold = opts.SnapshotEntries
	conf.SnapshotInterval = opts.SnapshotInterval
	conf.TrailingLogs = keptEntries
	conf.NoLegacyTelemetry = true
	conf.BatchApplyCh = true // group commit: proposals that arrive during a sync share the next one
	err = catchCorruption(func() (err error) {
		s.raft, err = raft.NewRaft(conf, s.fsm, s.logs, s.logs, snapshots, s.transport)
		return err
	})
	if err != nil {
		return errors.Join(fmt.Errorf("raftstore: %w", err), s.transport.close(), db.Close())
	}
	s.wg.Go(s.transport.forward)
	s.metrics = newMetrics(opts.Registerer, s.raft)
	return nil
}

// snapshotMemberCount returns the number of servers in the latest snapshot, or 0 if there is none.
func snapshotMemberCount(snapshots raft.SnapshotStore) int {
	list, err := snapshots.List()
	if err != nil || len(list) == 0 {
		return 0 // raft lists snapshots again and reports the error
	}
	return len(list[0].Configuration.Servers)
}

// catchUp elects this member and waits until every logged command is applied.
func (s *Store) catchUp(ctx context.Context) error {
	servers := s.raft.GetConfiguration()
	if err := servers.Error(); err != nil {
		return fmt.Errorf("raftstore: %w", err)
	}
	list := servers.Configuration().Servers
	if len(list) != 1 || list[0].ID != s.self.ID {
		return fmt.Errorf("raftstore: the log in this directory has members %v, want only node %s", list, s.self.ID)
	}
	last, err := s.lastCommand()
	if err != nil {
		return err
	}
	s.transport.electNow(s.self)
	if err := s.awaitLeader(ctx); err != nil {
		return err
	}
	return s.fsm.waitFor(ctx, last)
}

// lastCommand returns the position of the last command after the latest snapshot, or 0 if there is none.
func (s *Store) lastCommand() (uint64, error) {
	first, err := s.logs.FirstIndex()
	if err != nil {
		return 0, fmt.Errorf("raftstore: %w", err)
	}
	var entry raft.Log
	covered := s.raft.AppliedIndex() // before the election, this is the snapshot index
	for i := s.raft.LastIndex(); i > covered && i >= first && i > 0; i-- {
		if err := s.logs.GetLog(i, &entry); err != nil {
			return 0, fmt.Errorf("raftstore: entry %d: %w", i, err)
		}
		if entry.Type == raft.LogCommand {
			return i, nil
		}
	}
	return 0, nil
}

func (s *Store) awaitLeader(ctx context.Context) error {
	for s.raft.State() != raft.Leader {
		if err := s.fatalError(); err != nil {
			return err
		}
		select {
		case <-s.raft.LeaderCh():
		case <-ctx.Done():
			return fmt.Errorf("raftstore: no leader: %w", context.Cause(ctx))
		}
	}
	return nil
}

// Propose implements controller.Store.
func (s *Store) Propose(ctx context.Context, command []byte) (any, error) {
	if err := s.fatalError(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil, controller.ErrClosed
	}
	done := make(chan raft.ApplyFuture, 1)
	// Raft futures do not support cancellation, so wait in a goroutine. Proposals are infrequent.
	s.proposals.Go(func() {
		f := s.raft.Apply(command, 0)
		_ = f.Error() // blocks until done; outcome checks the error
		done <- f
	})
	s.mu.Unlock()
	select {
	case f := <-done:
		return s.outcome(f)
	case <-ctx.Done():
		s.metrics.writeTimeouts.Inc()
		return nil, fmt.Errorf("%w: %w", controller.ErrUnknownOutcome, context.Cause(ctx))
	}
}

// Ready implements controller.Store.
func (s *Store) Ready() error {
	if err := s.fatalError(); err != nil {
		return err
	}
	s.mu.Lock()
	closed := s.closed
	s.mu.Unlock()
	switch {
	case closed:
		return controller.ErrClosed
	case s.raft.State() != raft.Leader:
		return controller.ErrNotController
	}
	return nil
}

// outcome converts a completed raft future to the result of Propose.
func (s *Store) outcome(f raft.ApplyFuture) (any, error) {
	switch err := f.Error(); {
	case err == nil:
		if failed, ok := f.Response().(applyError); ok {
			return nil, failed.err
		}
		return f.Response(), nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout):
		return nil, controller.ErrNotController
	case errors.Is(err, controller.ErrStopped), errors.Is(err, controller.ErrDiskFull):
		return nil, err
	default:
		return nil, fmt.Errorf("%w: %w", controller.ErrUnknownOutcome, err)
	}
}

// fail stops the store permanently. Only the first error is kept.
func (s *Store) fail(err error) {
	if s.failure.CompareAndSwap(nil, &err) {
		s.logger.Error("metadata log stopped", zap.Error(err))
		s.fsm.advance(0, err) // wake callers of waitFor
	}
}

func (s *Store) fatalError() error {
	if p := s.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// Close implements controller.Store. It first takes a snapshot if many entries were written since the last one.
func (s *Store) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	s.mu.Unlock()
	// Raft never completes a future that is still queued at Shutdown, so let pending proposals finish first.
	s.proposals.Wait()
	if s.fatalError() == nil && s.entriesSinceSnapshot() >= closeSnapshotEntries {
		if err := s.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
			s.logger.Warn("metadata snapshot at shutdown failed; the next start will replay the log", zap.Error(err))
		}
	}
	err := s.raft.Shutdown().Error()
	err = errors.Join(err, s.transport.close())
	s.wg.Wait()
	if err = errors.Join(err, s.logs.Close()); err != nil || s.fatalError() != nil {
		return err
	}
	if err = writeSeal(s.dir); vfs.IsExhausted(err) {
		s.logger.Warn("failed to write the metadata checksum; the next start will skip that check", zap.Error(err))
		return nil
	}
	return err
}

// entriesSinceSnapshot returns the number of log entries after the latest snapshot.
func (s *Store) entriesSinceSnapshot() uint64 {
	return s.raft.LastIndex() - min(s.raft.LastIndex(), lastSnapshotIndex(s.raft))
}
