package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/peer"
)

const (
	// minElectionTimeout is the default of Options.ElectionTimeout.
	minElectionTimeout = 300 * time.Millisecond
	// never is the election timeout while the vote is withheld. Blocking vote requests is not enough: halfway through
	// the log, the membership may be an old one in which this member needs no other vote.
	never = 50 * 365 * 24 * time.Hour
)

// Opener returns a function that opens the store for controller.Open.
func Opener(opts Options) controller.OpenStore {
	return func(ctx context.Context, m controller.Machine, first [][]byte) (controller.Store, error) {
		return Open(ctx, opts, m, first)
	}
}

// Open opens the store in opts.Dir. If there is none, it joins the group of opts.Seeds, or founds a group with first
// as its initial commands. It returns once this member is a voter and has every committed entry, which requires a
// running majority. The caller must call Close.
func Open(ctx context.Context, opts Options, m controller.Machine, first [][]byte) (*Store, error) {
	opts = opts.withDefaults()
	if opts.Dir == "" || opts.Node == "" || opts.Peers == nil && len(opts.Seeds) > 0 {
		return nil, errors.New("raftstore: Dir and Node are required, and Seeds requires Peers")
	}
	s := &Store{opts: opts, logger: opts.Logger.Named("raftstore"), started: make(chan struct{})}
	s.self = raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(opts.Node), Address: raft.ServerAddress(opts.Node)}
	s.fsm = newFSM(m, s.fail)
	exists, err := hasDatabase(opts.Dir)
	if err != nil {
		return nil, err
	}
	if err := s.checkNotContradicted(); err != nil {
		return nil, err
	}
	s.empty.Store(!exists && opts.ClusterID == "")
	s.lifetime, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	if opts.Peers != nil {
		s.self.Address = raft.ServerAddress(opts.Peers.Addr())
		s.services = append(s.services, statusMethod.Handle(opts.RPC, s.serveStatus))
	}
	founded := false
	if !exists {
		founded, err = s.createOrJoin(ctx, first)
	}
	if err == nil {
		err = s.start()
	}
	if err != nil {
		s.disconnect()
		return nil, err
	}
	if err := s.enterGroup(ctx, founded); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// hasDatabase creates dir if necessary and reports whether it contains a database.
func hasDatabase(dir string) (bool, error) {
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return false, fmt.Errorf("raftstore: %w", err)
	}
	switch _, err := os.Stat(filepath.Join(dir, dbName)); {
	case err == nil:
		return true, nil
	case !errors.Is(err, fs.ErrNotExist):
		return false, fmt.Errorf("raftstore: %w", err)
	}
	// Snapshots without a database mean that the database was lost, not that the store is new.
	if left, err := os.ReadDir(filepath.Join(dir, snapshotsName)); err == nil && len(left) > 0 {
		return false, fmt.Errorf("raftstore: %s has snapshots but %s is missing: restore the directory from a backup",
			dir, dbName)
	}
	return false, nil
}

// start verifies and opens the database and snapshots, and starts raft.
func (s *Store) start() error {
	opts := &s.opts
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
	if err := s.loadIdentity(); err != nil {
		return errors.Join(fmt.Errorf("raftstore: %w", err), db.Close())
	}
	s.transport = &transport{network: s.newNetwork(), s: s, inbox: make(chan raft.RPC)}
	err = catchCorruption(func() (err error) {
		s.entries = s.logs
		if opts.Peers != nil {
			// In an idle group, every member reads the last entry for every request.
			if s.entries, err = raft.NewLogCache(1, s.logs); err != nil {
				return err
			}
		}
		s.raft, err = raft.NewRaft(s.raftConfig(), s.fsm, s.entries, s.logs, snapshots, s.transport)
		return err
	})
	if err != nil {
		return errors.Join(fmt.Errorf("raftstore: %w", err), s.transport.Close(), db.Close())
	}
	s.metrics = newMetrics(opts.Registerer, s)
	s.wg.Go(s.transport.forward)
	close(s.started)
	return nil
}

// loadIdentity reads the stored values that decide which members this one may communicate with, and how.
func (s *Store) loadIdentity() error {
	term, termErr := s.logs.GetUint64([]byte(keyCurrentTerm))
	withheld, withheldErr := s.logs.GetUint64([]byte(keyWithheld))
	s.lineage = lineage(term)
	s.withheld.Store(withheld != 0)
	if withheld == 0 { // otherwise the member has lost its log, or an operator has given it up
		s.appliedBefore.Store(s.opts.Applied)
	}
	id, err := s.logs.Get([]byte(keyClusterID))
	switch want := s.opts.ClusterID; {
	case errors.Is(err, errNotStored):
	case err != nil:
		return err
	case want != "" && want != string(id):
		return fmt.Errorf("%w: %s belongs to cluster %s, not %s", peer.ErrWrongCluster, s.opts.Dir, id, want)
	case s.opts.Peers != nil:
		s.opts.Peers.SetClusterID(string(id))
	}
	return cmp.Or(termErr, withheldErr)
}

func (s *Store) raftConfig() *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = s.self.ID
	conf.Logger = newRaftLogger(s.logger)
	conf.SnapshotThreshold = s.opts.SnapshotEntries
	conf.SnapshotInterval = s.opts.SnapshotInterval
	conf.TrailingLogs = keptEntries
	conf.NoLegacyTelemetry = true
	conf.BatchApplyCh = true // group commit: proposals that arrive during a sync share the next one
	conf.ShutdownOnRemove = false
	if s.opts.Peers != nil {
		conf.HeartbeatTimeout, conf.ElectionTimeout = s.opts.ElectionTimeout, s.opts.ElectionTimeout
		conf.LeaderLeaseTimeout = s.opts.ElectionTimeout
		// Requests with the commit index replace the heartbeats only if they are as frequent; see contact.
		conf.CommitTimeout = min(conf.CommitTimeout, heartbeatInterval(s.opts.ElectionTimeout))
	}
	if s.withheld.Load() {
		conf.HeartbeatTimeout, conf.ElectionTimeout = never, never
	}
	return conf
}

// snapshotMemberCount returns the number of servers in the latest snapshot, or 0 if there is none.
func snapshotMemberCount(snapshots raft.SnapshotStore) int {
	list, err := snapshots.List()
	if err != nil || len(list) == 0 {
		return 0 // raft lists snapshots again and reports the error
	}
	return len(list[0].Configuration.Servers)
}

// enterGroup waits until this member can serve.
func (s *Store) enterGroup(ctx context.Context, founded bool) error {
	list := s.servers()
	alone := len(list) == 1 && list[0].ID == s.self.ID && !s.withheld.Load()
	if alone {
		if err := s.leadAlone(ctx); err != nil {
			return err
		}
	} else if s.opts.Peers == nil {
		return fmt.Errorf("raftstore: the log in this directory has members %v, want only node %s: "+
			"start a cluster member with its cluster settings", list, s.self.ID)
	}
	s.wg.Go(s.watchLeadership)
	if s.opts.Peers == nil {
		return nil
	}
	s.services = append(s.services, joinMethod.Handle(s.opts.RPC, s.serveJoin))
	switch {
	case founded:
		return s.retry(ctx, s.checkFormed)
	case alone:
		return nil
	}
	return s.retry(ctx, func() error { return s.catchUp(ctx) })
}

// leadAlone elects the sole member and waits until every logged command is applied.
func (s *Store) leadAlone(ctx context.Context) error {
	last, err := s.lastCommand()
	if err != nil {
		return err
	}
	s.transport.electNow()
	if err := s.awaitLeader(ctx); err != nil {
		return err
	}
	if err := s.fsm.waitFor(ctx, last); err != nil {
		return err
	}
	if err := s.checkAlone(ctx); err != nil {
		return err
	}
	s.updateLeadership()
	return nil
}

// lastCommand returns the position of the last command after the latest snapshot, or 0 if there is none.
func (s *Store) lastCommand() (uint64, error) {
	first, err := s.logs.FirstIndex()
	if err != nil {
		return 0, fmt.Errorf("raftstore: %w", err)
	}
	var entry raft.Log
	covered := lastSnapshotIndex(s.raft)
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
	for _, id := s.raft.LeaderWithID(); id == ""; _, id = s.raft.LeaderWithID() {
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
