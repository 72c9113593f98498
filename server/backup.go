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
	Log         backup.LogID
	From, Limit ids.Offset
	Step        cutStep `json:",omitempty"` // replaces the read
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
			return n.backups.serve(ctx, req)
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
	return backup.Seal(backupCatalog(img), controller.EncodeSnapshot(img))
}

func backupCatalog(img *cluster.Image) backup.Catalog {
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
	return catalog
}

// Read implements backup.Source.
func (s *backupSource) Read(ctx context.Context, id backup.LogID, from, limit ids.Offset) ([]byte, error) {
	switch b, deleted, err := s.forward(ctx, backupRequest{Log: id, From: from, Limit: limit}); {
	case !deleted:
		return b, err
	case from == ids.NoOffset:
		return backup.Seal(backup.Head{Deleted: true})
	default:
		return backup.Seal(backup.Range{OutOfRange: true})
	}
}

// forward serves req on the leader of its log, unless the topic has been deleted.
func (s *backupSource) forward(ctx context.Context, req backupRequest) (_ []byte, deleted bool, _ error) {
	c, id := s.node.controller, req.Log
	t := c.Image().TopicByID(id.Topic)
	if t == nil || int(id.Partition) >= len(t.Partitions) {
		if err := c.Sync(ctx); err != nil {
			return nil, false, err
		}
		t = c.Image().TopicByID(id.Topic)
	}
	switch {
	case t == nil:
		return nil, true, nil
	case int(id.Partition) >= len(t.Partitions):
		return nil, false, errcode.Newf(errcode.InvalidRequest, "log %s does not exist", id)
	}
	b, err := s.readFrom(ctx, t.Partitions[id.Partition].Leader, req)
	if err != nil && errcode.Of(err) != errcode.InvalidRequest {
		return nil, false, errcode.Newf(errcode.LeadershipLost, "cannot read shard %d of %s/%s from its leader: %s",
			id.Partition, t.Tenant, t.FullName(), errcode.ClientMessage(err))
	}
	return b, false, err
}

func (s *backupSource) readFrom(ctx context.Context, broker ids.BrokerID, req backupRequest) ([]byte, error) {
	n, img := s.node, s.node.controller.Image()
	leader, known := img.Node(broker)
	switch {
	case string(leader.ID) == n.config.NodeID && n.broker != nil:
		return s.serve(ctx, req)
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

// awaitMarkers waits for the markers of the decided transactions, if id is a coordinator's log.
func (s *backupSource) awaitMarkers(ctx context.Context, id ids.ShardID) error {
	if id.Topic != cluster.TransactionsTopicID {
		return nil
	}
	return s.node.txns.AwaitMarkers(ctx, id.Partition)
}

// serve handles a request for a log that this node leads.
func (s *backupSource) serve(ctx context.Context, req backupRequest) (sealed []byte, _ error) {
	b, id, from := s.node.broker, req.Log.ShardID, req.From
	if req.Step != "" {
		offset, err := s.runCutStep(ctx, id, req.Step)
		if err != nil {
			return nil, err
		}
		return json.Marshal(offset)
	}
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
		err = cmp.Or(term.Barrier(ctx), s.awaitMarkers(ctx, id))
	}
	if err != nil {
		return nil, err
	}
	if err := s.reads.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.reads.Release(1)
	err = term.ReadLog(func(l *log.Log, committed func() ids.Offset) (err error) {
		sealed, err = archive.Export(l, term.ID(), committed, from, req.Limit, backupChunkBytes)
		return err
	})
	return sealed, err
}
