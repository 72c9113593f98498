package pgstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/rpc"
)

// DefaultLeaderTimeout is the default of Options.LeaderTimeout.
const DefaultLeaderTimeout = time.Second

// Options configures a Store.
type Options struct {
	Database
	Node ids.NodeID
	// Peers connects to the other instances.
	Peers *peer.Transport
	// RPC is the node's endpoint on Peers.
	RPC *rpc.Endpoint
	// Seeds lists other controllers. If one of them is running, this instance does not create a cluster.
	Seeds []controller.Member
	// ClusterID is the cluster that the node's data belongs to, if any. Such a node never creates a cluster.
	ClusterID string
	// Seen is a position that the node applied before it restarted. A shorter log has been rolled back.
	Seen uint64
	// LeaderTimeout is how long a leader may be silent before another instance takes over. The default is 1 s.
	LeaderTimeout time.Duration
	// Lease is how long Open watches this node's previous process, if that had another address and did not stop cleanly.
	Lease time.Duration
	// Copied reports that the data directory is not the one in which that process ran. It counts like another address.
	Copied bool
	// SnapshotEntries is the number of new entries that triggers a snapshot. The default is 500.
	SnapshotEntries uint64

	Logger     *zap.Logger
	Registerer prometheus.Registerer // nil disables metrics
}

// NewCluster is the content that Open writes to an empty database.
type NewCluster struct {
	ID       string
	Commands [][]byte
}

// Opener returns a controller.OpenStore that calls Open.
func Opener(opts Options) controller.OpenStore {
	return func(ctx context.Context, m controller.Machine, first [][]byte) (controller.Store, error) {
		img, err := controller.Replay(func(scratch controller.Machine) error {
			_, err := controller.Draft(nil)(ctx, scratch, first)
			return err
		})
		if err != nil {
			return nil, err
		}
		s, err := Open(ctx, opts, m, NewCluster{ID: img.ClusterID(), Commands: first})
		if err != nil {
			return nil, err
		}
		return s, nil
	}
}

// Open migrates the schema and applies the log to m. It waits while the database is unreachable. It returns
// peer.ErrDuplicateNode if another process polls the database as this node. The caller must call Close.
func Open(ctx context.Context, opts Options, m controller.Machine, initial NewCluster) (*Store, error) {
	opts.LeaderTimeout = cmp.Or(opts.LeaderTimeout, DefaultLeaderTimeout)
	opts.SnapshotEntries = cmp.Or(opts.SnapshotEntries, 500)
	opts.Logger = cmp.Or(opts.Logger, zap.NewNop()).Named("postgres")
	s := &Store{
		opts: opts, addr: opts.Peers.Addr(), log: reader{machine: m, applied: cursor{hash: []byte{}}},
		requests: make(chan func(context.Context)), wake: make(chan struct{}, 1),
	}
	lifetime, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	s.lifetime, s.cancel = lifetime, cancel
	s.metrics = newMetrics(opts.Registerer, s)
	opened := time.Now()
	for err := s.join(ctx, initial, opened); err != nil; err = s.join(ctx, initial, opened) {
		s.disconnect(ctx)
		if isPermanent(err) {
			return nil, err
		}
		opts.Logger.Warn("waiting for Postgres", zap.Error(err))
		if await.Sleep(ctx, retryDelay) != nil {
			return nil, fmt.Errorf("%w: %w", err, context.Cause(ctx))
		}
	}
	stop := pingMethod.Handle(opts.RPC, func(context.Context, ids.NodeID, rpc.Empty) (rpc.Empty, error) {
		return rpc.Empty{}, nil
	})
	s.wg.Go(func() { s.run(lifetime) })
	s.wg.Go(func() { s.listen(lifetime) })
	s.wg.Go(func() {
		defer stop()
		s.watchPeers(lifetime)
	})
	return s, nil
}

// isPermanent reports whether err needs an operator.
func isPermanent(err error) bool {
	// These SQLSTATE classes are: invalid credentials, unknown database, unknown schema, and missing privileges.
	for _, class := range []string{"28", "3D", "3F", "42"} {
		if strings.HasPrefix(sqlState(err), class) {
			return true
		}
	}
	return errors.Is(err, errBadURL) || errors.Is(err, ErrUnusable) || errors.Is(err, controller.ErrStopped) ||
		errors.Is(err, peer.ErrDuplicateNode)
}

// join creates the cluster if necessary, and polls for the first time.
func (s *Store) join(ctx context.Context, initial NewCluster, opened time.Time) error {
	id := s.opts.ClusterID
	exists := id != "" || len(controller.Responders(ctx, s.opts.RPC, pingMethod, s.opts.Seeds)) > 0
	err := s.opts.exclusively(ctx, func(ctx context.Context, tx pgx.Tx, h *head) error {
		if err := s.warnIfNotDurable(ctx, tx); err != nil {
			return err
		}
		if h != nil {
			id = cmp.Or(id, h.clusterID)
		} else if !exists {
			id = initial.ID
			return create(ctx, tx, initial)
		}
		return h.checkCluster(id)
	})
	if err != nil {
		return err
	}
	s.opts.ClusterID = id
	if err := s.awaitPredecessor(ctx, opened); err != nil {
		return err
	}
	return s.step(ctx)
}

func (s *Store) warnIfNotDurable(ctx context.Context, tx pgx.Tx) error {
	var fsync, asynchronous bool
	err := tx.QueryRow(ctx, `SELECT current_setting('fsync')::boolean,
		current_setting('synchronous_standby_names') = '' AND EXISTS (TABLE pg_stat_replication)`,
	).Scan(&fsync, &asynchronous)
	if err == nil && (!fsync || asynchronous) {
		s.opts.Logger.Warn("Postgres may lose committed metadata in a power failure or failover",
			zap.Bool("fsync", fsync), zap.Bool("asynchronous_replication", asynchronous))
	}
	return err
}

func create(ctx context.Context, tx pgx.Tx, c NewCluster) error {
	var batch pgx.Batch
	at := cursor{hash: []byte{}}
	for _, command := range c.Commands {
		at = at.next(command)
		batch.Queue(`INSERT INTO felix_log (position, hash, command) VALUES ($1, $2, $3)`, at.position, at.hash, command)
	}
	batch.Queue(`INSERT INTO felix_head (cluster_id, position, hash) VALUES ($1, $2, $3)`, c.ID, at.position, at.hash)
	return tx.SendBatch(ctx, &batch).Close()
}
