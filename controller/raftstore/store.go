package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/metadata"
)

// Options configures a Store.
type Options struct {
	// Dir is the store's directory. It is created with mode 0700 if it is missing.
	Dir string
	// Node is this member's raft server ID. It must not change for a given Dir.
	Node ids.NodeID
	// Peers connects to the other members. It is nil on a standalone node.
	Peers *peer.Transport
	// RPC is the node's endpoint on Peers, and is required with it.
	RPC *rpc.Endpoint
	// Seeds lists the controllers through which this node founds or joins a group. It may include this node.
	Seeds []controller.Member
	// ClusterID is the cluster that the node's other data belongs to, if any. Such a node never founds a group.
	ClusterID string
	// SnapshotEntries is the number of new entries that triggers a snapshot. The default is 500. The last 100 entries
	// stay in the log.
	SnapshotEntries uint64
	// SnapshotInterval is how often to check whether a snapshot is due. The default is 10 s.
	SnapshotInterval time.Duration
	// ElectionTimeout is how long a follower waits for its leader, and a leader for a majority. Raft randomizes it, and
	// sends heartbeats ten times as often. The default and minimum is 300 ms.
	ElectionTimeout time.Duration
	// Reserve is released if a write finds the disk full. It may be nil.
	Reserve *diskreserve.Reserve
	// Applied is metadata that an earlier run has applied from the log in Dir. It may be nil.
	Applied *metadata.Image
	// OnContradicted, if set, is called when the store stops with ErrContradicted. It must not block.
	OnContradicted func(error)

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
	// maxApplyLag is the number of unapplied entries above which a member is not ready.
	maxApplyLag = 1000
)

func (o Options) withDefaults() Options {
	o.SnapshotEntries = cmp.Or(o.SnapshotEntries, defaultSnapshotEntries)
	o.SnapshotInterval = cmp.Or(o.SnapshotInterval, defaultSnapshotInterval)
	o.ElectionTimeout = max(o.ElectionTimeout, minElectionTimeout)
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	return o
}

// Store implements controller.Store and controller.Group as one member of a Raft group.
type Store struct {
	opts      Options
	logger    *zap.Logger
	metrics   *metrics
	raft      *raft.Raft
	fsm       *fsm
	logs      *logStore
	entries   raft.LogStore // logs, with a cache of the last entry
	transport *transport
	self      raft.Server
	lineage   uint64
	started   chan struct{} // closed once the fields above are set

	leader   controller.LeaderSignal
	empty    atomic.Bool // see status.Empty
	withheld atomic.Bool // the member may have lost entries or votes, and has not caught up
	resigned atomic.Bool

	appliedBefore atomic.Pointer[metadata.Image] // Options.Applied, unless the entries that led to it were given up
	leaderBehind  atomic.Pointer[error]          // an ErrContradicted with which the leader's next request is rejected
	conflict      atomic.Pointer[error]          // an ErrContradicted whose first entry is not known yet

	lifetime context.Context
	cancel   context.CancelFunc
	services []func() // each stops a handler
	wg       sync.WaitGroup
	futures  sync.WaitGroup // goroutines waiting for a raft future
	mu       sync.Mutex
	closed   bool                  // guarded by mu
	failure  atomic.Pointer[error] // the first fatal error
}

// Propose implements controller.Store.
func (s *Store) Propose(ctx context.Context, command []byte) (any, error) {
	if err := s.fatalError(); err != nil {
		return nil, err
	}
	var f raft.ApplyFuture
	if err := s.await(ctx, func() raft.Future { f = s.raft.Apply(command, 0); return f }); err != nil {
		if errors.Is(err, controller.ErrUnknownOutcome) {
			s.metrics.writeTimeouts.Inc()
		}
		return nil, err
	}
	if failed, ok := f.Response().(applyError); ok {
		return nil, failed.err
	}
	return f.Response(), nil
}

// await starts a raft operation and waits for it. Raft futures do not support cancellation, so it uses a goroutine.
func (s *Store) await(ctx context.Context, start func() raft.Future) error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return controller.ErrClosed
	}
	done := make(chan error, 1)
	s.futures.Go(func() { done <- start().Error() })
	s.mu.Unlock()
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	switch {
	case err == nil, errors.Is(err, controller.ErrStopped), errors.Is(err, controller.ErrDiskFull):
		return err
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return controller.ErrNotController
	default:
		return fmt.Errorf("%w: %w", controller.ErrUnknownOutcome, err)
	}
}

// Ready implements controller.Store. A member is ready while it knows a leader and keeps up with the log. A leader
// that cannot reach a majority steps down within the election timeout.
func (s *Store) Ready() error {
	if err := s.fatalError(); err != nil {
		return err
	}
	s.mu.Lock()
	closed := s.closed
	s.mu.Unlock()
	_, leader := s.raft.LeaderWithID()
	switch {
	case closed:
		return controller.ErrClosed
	case leader == "" || s.raft.LastIndex() > s.raft.AppliedIndex()+maxApplyLag:
		return fmt.Errorf("%w and is not in sync with one: check that a majority of the controllers is running",
			controller.ErrNotController)
	case leader != s.self.ID && s.logs.recentlyFull():
		return controller.ErrDiskFull
	}
	return nil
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

// Close implements controller.Store. It first transfers leadership, and takes a snapshot if many entries were written
// since the last one.
func (s *Store) Close() error {
	if err := s.Resign(s.lifetime); err != nil {
		s.logger.Warn("stopping without a successor as metadata leader", zap.Error(err))
	}
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	s.mu.Unlock()
	// Raft never completes a future that is still queued at Shutdown, so let pending proposals finish first.
	// Without connections, a leader that needs other members steps down and fails them.
	s.disconnect()
	s.futures.Wait()
	if s.fatalError() == nil && s.entriesSinceSnapshot() >= closeSnapshotEntries {
		if err := s.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
			s.logger.Warn("metadata snapshot at shutdown failed; the next start will replay the log", zap.Error(err))
		}
	}
	err := s.raft.Shutdown().Error() // also closes the transport
	s.wg.Wait()
	if err = errors.Join(err, s.logs.Close()); err != nil || s.fatalError() != nil {
		return err
	}
	if err = writeSeal(s.opts.Dir); vfs.IsExhausted(err) {
		s.logger.Warn("failed to write the metadata checksum; the next start will skip that check", zap.Error(err))
		return nil
	}
	return err
}

// disconnect stops all communication with other members.
func (s *Store) disconnect() {
	s.cancel()
	for _, stop := range s.services {
		stop()
	}
}

// entriesSinceSnapshot returns the number of log entries after the latest snapshot.
func (s *Store) entriesSinceSnapshot() uint64 {
	return s.raft.LastIndex() - min(s.raft.LastIndex(), lastSnapshotIndex(s.raft))
}
