package server

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/controller/api/apitypes"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

const (
	queueListingService = "queue-listing"
	queueListingTimeout = 10 * time.Second
)

// queueQuery requests the dead letters of Group or, if Group is empty, the groups of the shard.
type queueQuery struct {
	Topic     [16]byte
	Partition int32
	Group     string
	From      ids.Offset
	Limit     int
}

type queueListing struct {
	Groups      []apitypes.QueueGroup
	DeadLetters []ids.Offset
}

// queueLister implements api.Queues. The node that receives the API request authorizes it.
type queueLister struct{ n *Node }

// Groups implements api.Queues.
func (l queueLister) Groups(ctx context.Context, shard ids.ShardID) ([]apitypes.QueueGroup, error) {
	out, err := l.queryLeader(ctx, queueQuery{Topic: shard.Topic, Partition: shard.Partition})
	return out.Groups, err
}

// DeadLetters implements api.Queues.
func (l queueLister) DeadLetters(
	ctx context.Context, shard ids.ShardID, group string, from ids.Offset, limit int,
) ([]ids.Offset, error) {
	out, err := l.queryLeader(ctx,
		queueQuery{Topic: shard.Topic, Partition: shard.Partition, Group: group, From: from, Limit: limit})
	return out.DeadLetters, err
}

func (l queueLister) queryLeader(ctx context.Context, q queueQuery) (out queueListing, err error) {
	ctx, cancel := context.WithTimeout(ctx, queueListingTimeout)
	defer cancel()
	image := l.n.controller.Image()
	topic := image.TopicByID(q.Topic)
	if topic == nil {
		return out, broker.ErrUnknownShard
	}
	leader, ok := image.Node(topic.Partitions[q.Partition].Leader)
	switch {
	case l.n.peers == nil || ok && leader.ID == l.n.peers.Node():
		return l.queryLocal(ctx, q)
	case !ok:
		return out, errcode.New(errcode.NotLeader, "the shard has no leader")
	case image.MetadataVersion() < cluster.MetadataV2:
		return out, errcode.New(errcode.NotLeader, "another node leads the shard, and the cluster upgrade is not finalized")
	}
	body, err := json.Marshal(q)
	if err != nil {
		return out, err
	}
	if body, err = l.n.peers.Call(ctx, leader.ID, leader.PeerAddr, queueListingService, body); err == nil {
		err = json.Unmarshal(body, &out)
	}
	return out, err
}

func (l queueLister) queryLocal(ctx context.Context, q queueQuery) (out queueListing, _ error) {
	if l.n.queues == nil {
		return out, errcode.New(errcode.NotLeader, "the native listener of the shard's leader is disabled")
	}
	topic := l.n.broker.Image().TopicByID(q.Topic)
	if topic == nil || q.Partition < 0 || int(q.Partition) >= len(topic.Partitions) {
		return out, broker.ErrUnknownShard
	}
	if q.Group != "" {
		group, err := l.n.queues.Queue(topic.Shard(q.Partition), q.Group)
		if err == nil {
			out.DeadLetters, err = group.DeadLettersFrom(ctx, q.From, max(q.Limit, 0))
		}
		return out, err
	}
	shard := topic.Shard(q.Partition)
	if !l.n.broker.HasLog(shard.WithKind(ids.QueueLog)) {
		// Most shards have no queue state, and opening an empty log for each would waste memory.
		_, err := l.n.broker.Term(shard)
		return out, err
	}
	groups, err := l.n.queues.Groups(ctx, shard)
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		g := groups[name]
		out.Groups = append(out.Groups, apitypes.QueueGroup{
			Shard: int(q.Partition), Group: name, Position: int64(g.Position), End: int64(g.HighWatermark),
			InFlight: g.InFlight, ToRetry: g.Ready, DeadLetters: g.DeadLetters,
		})
	}
	return out, err
}

// serveQueueListings lets other nodes list the queues of the shards that this node leads.
func (n *Node) serveQueueListings() {
	if n.peers != nil {
		n.fleet.stops = append(n.fleet.stops, n.peers.Handle(queueListingService, queueLister{n}.handle))
	}
}

func (l queueLister) handle(ctx context.Context, _ ids.NodeID, request []byte) ([]byte, error) {
	var q queueQuery
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, err
	}
	out, err := l.queryLocal(ctx, q)
	if err != nil {
		return nil, err
	}
	return json.Marshal(out)
}
