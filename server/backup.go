package server

import (
	"cmp"
	"context"
	"encoding/json"

	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/backup"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/server/internal/archive"
	"github.com/felixlog/felix/server/internal/config"
)

const (
	backupService    = "backup"
	backupChunkBytes = 4 << 20
)

// backupSource implements backup.Source. It forwards each read to the shard's leader.
type backupSource struct {
	node  *Node
	reads *semaphore.Weighted // limits concurrent reads of local logs
}

// backupRequest is a read that one node forwards to another.
type backupRequest struct {
	Log  backup.LogID
	From ids.Offset
}

// serveBackups lets the API and other nodes read this node's logs.
func (n *Node) serveBackups() {
	n.backups = &backupSource{node: n, reads: semaphore.NewWeighted(backup.Workers)}
	if n.peers == nil || n.broker == nil {
		return
	}
	n.fleet.stops = append(n.fleet.stops, n.peers.Handle(backupService,
		func(ctx context.Context, _ ids.NodeID, body []byte) ([]byte, error) {
			var req backupRequest
			if err := json.Unmarshal(body, &req); err != nil {
				return nil, err
			}
			return n.backups.readLocal(ctx, req.Log.ShardID, req.From)
		}))
}

// Metadata implements backup.Source.
func (s *backupSource) Metadata(ctx context.Context) ([]byte, error) {
	n := s.node
	if !n.config.HasRole(config.RoleController) {
		return nil, errcode.Newf(errcode.InvalidRequest,
			"node %s does not have the signing keys: use the API of a controller", n.config.NodeID)
	}
	if err := n.controller.Sync(ctx); err != nil {
		return nil, err
	}
	img := n.controller.Image()
	catalog := backup.Catalog{ClusterID: img.ClusterID()}
	for _, t := range img.SortedTopics() {
		for i := range t.Partitions {
			switch id := t.Shard(int32(i)); {
			case !t.Durable:
			case t.ID == cluster.TransactionsTopicID:
				catalog.Transactions = append(catalog.Transactions, backup.LogID{ShardID: id})
			case t.Internal:
				catalog.State = append(catalog.State, backup.LogID{ShardID: id})
			default:
				catalog.State = append(catalog.State, backup.LogID{ShardID: id.WithKind(ids.QueueLog)})
				catalog.Records = append(catalog.Records, backup.LogID{ShardID: id})
			}
		}
	}
	return backup.Seal(catalog, controller.EncodeSnapshot(img))
}

// Read implements backup.Source.
func (s *backupSource) Read(ctx context.Context, id backup.LogID, from ids.Offset) ([]byte, error) {
	c := s.node.controller
	t := c.Image().TopicByID(id.Topic)
	if t == nil || int(id.Partition) >= len(t.Partitions) {
		if err := c.Sync(ctx); err != nil {
			return nil, err
		}
		t = c.Image().TopicByID(id.Topic)
	}
	switch {
	case t == nil && from == ids.NoOffset:
		return backup.Seal(backup.Head{Deleted: true})
	case t == nil:
		return backup.Seal(backup.Range{OutOfRange: true})
	case int(id.Partition) >= len(t.Partitions):
		return nil, errcode.Newf(errcode.InvalidRequest, "log %s does not exist", id)
	}
	b, err := s.readFrom(ctx, t.Partitions[id.Partition].Leader, backupRequest{id, from})
	if err != nil && errcode.Of(err) != errcode.InvalidRequest {
		return nil, errcode.Newf(errcode.LeadershipLost, "cannot read shard %d of %s/%s from its leader: %s",
			id.Partition, t.Tenant, t.FullName(), errcode.ClientMessage(err))
	}
	return b, err
}

func (s *backupSource) readFrom(ctx context.Context, broker ids.BrokerID, req backupRequest) ([]byte, error) {
	n, img := s.node, s.node.controller.Image()
	leader, known := img.Node(broker)
	switch {
	case string(leader.ID) == n.config.NodeID && n.broker != nil:
		return s.readLocal(ctx, req.Log.ShardID, req.From)
	case !known || n.peers == nil:
		return nil, errcode.Newf(errcode.LeadershipLost, "the shard has no leader")
	case img.MetadataVersion() < cluster.MetadataV2:
		return nil, errcode.Newf(errcode.InvalidRequest, "backups require metadata version 2: finish the upgrade first")
	}
	body, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	return n.peers.Call(ctx, leader.ID, leader.PeerAddr, backupService, body)
}

// readLocal reads a log that this node leads.
func (s *backupSource) readLocal(ctx context.Context, id ids.ShardID, from ids.Offset) (sealed []byte, _ error) {
	b := s.node.broker
	term, err := b.Term(id.WithKind(ids.RecordLog))
	if err != nil {
		return nil, err
	}
	if from == ids.NoOffset && id.Kind == ids.QueueLog && !b.HasLog(id) {
		// Most shards have no queue state, and opening an empty log for each would waste memory.
		sealed, err = backup.Seal(backup.Head{})
		return sealed, cmp.Or(err, term.Barrier(ctx))
	}
	if term, err = b.Term(id); err == nil && from == ids.NoOffset {
		err = term.Barrier(ctx)
	}
	if err == nil && from == ids.NoOffset && id.Topic == cluster.TransactionsTopicID {
		err = s.node.txns.AwaitMarkers(ctx, id.Partition)
	}
	if err != nil {
		return nil, err
	}
	if err := s.reads.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.reads.Release(1)
	err = term.ReadLog(func(l *log.Log, committed func() ids.Offset) (err error) {
		sealed, err = archive.Export(l, term.ID(), committed, from, backupChunkBytes)
		return err
	})
	return sealed, err
}
