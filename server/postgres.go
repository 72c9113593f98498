package server

import (
	"cmp"
	"context"
	"fmt"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/pgstore"
	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/provision"
	"github.com/felixlog/felix/server/internal/recovery"
)

// postgresOpener opens the Postgres metadata store, unless this node or its cluster still uses Raft.
func (n *Node) postgresOpener(seeds []controller.Member) controller.OpenStore {
	return func(ctx context.Context, m controller.Machine, first [][]byte) (controller.Store, error) {
		db, err := provision.PostgresDatabase(&n.config.Postgres)
		if err != nil {
			return nil, err
		}
		seen, err := recovery.CatalogVersion(n.config.DataDir)
		if err != nil {
			return nil, err
		}
		hasRaft, err := datadir.HasEntries(n.config.DataDir, "raft")
		if err != nil || hasRaft && n.data.member.ClusterID == "" {
			return nil, cmp.Or(err, recovery.ErrStandalone)
		}
		if others := raftstore.Running(ctx, n.rpc, seeds); len(others) > 0 {
			return nil, fmt.Errorf("controllers %v use Raft, but this node has a Postgres URL: "+
				"all controllers must use the same store (see docs/guides/postgres.md)", others)
		}
		return pgstore.Opener(pgstore.Options{
			Database: db, Node: ids.NodeID(n.config.NodeID), Peers: n.peers, RPC: n.rpc, Seeds: seeds,
			ClusterID: n.data.member.ClusterID, Seen: seen, LeaderTimeout: n.config.Postgres.LeaderTimeout,
			Lease: n.config.Cluster.ExpiryTimeout, Copied: n.data.member.Copied,
			Logger: n.rootLogger, Registerer: n.registry,
		})(ctx, m, first)
	}
}
