package server

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// A group's coordinator computes its lag, but other nodes lead most of its partitions. The watermark service has an
// empty request. Its response is a sequence of big-endian watermark structs.
const (
	watermarkService = "watermarks"
	watermarkTimeout = time.Second
)

// watermark is the high watermark of a shard as Kafka clients see it.
type watermark struct {
	Topic     ids.TopicID
	Partition int32
	Offset    ids.Offset
}

// serveWatermarks lets other nodes read the high watermarks of this node's shards.
func (n *Node) serveWatermarks() {
	n.peers.Handle(watermarkService, func(context.Context, ids.NodeID, []byte) ([]byte, error) {
		return binary.Append(nil, binary.BigEndian, n.localWatermarks())
	})
}

// localWatermarks returns the high watermarks of the open shards that this node leads.
func (n *Node) localWatermarks() (marks []watermark) {
	for t := range n.broker.Image().EachTopic {
		for p := range int32(len(t.Partitions)) {
			if s := n.broker.ShardIfOpen(t, p); s != nil && t.Durable && s.Term().Ended() == nil {
				marks = append(marks, watermark{t.ID, p, broker.RecordView{Shard: s}.Bounds().HighWatermark})
			}
		}
	}
	return marks
}

// watermarksOf returns the result of localWatermarks on node, or nothing if it does not respond.
func (n *Node) watermarksOf(ctx context.Context, node *cluster.Node) []watermark {
	if node.Broker == n.broker.Self() {
		return n.localWatermarks()
	}
	if n.peers == nil || !node.Live {
		return nil
	}
	response, err := n.peers.Call(ctx, node.ID, node.PeerAddr, watermarkService, nil)
	marks := make([]watermark, len(response)/binary.Size(watermark{}))
	if err == nil {
		_, err = binary.Decode(response, binary.BigEndian, marks)
	}
	if err != nil {
		n.logger.Debug("cannot get high watermarks", zap.String("node_id", string(node.ID)), zap.Error(err))
		return nil
	}
	return marks
}

// highWatermarks implements groups.Options.HighWatermarks.
func (n *Node) highWatermarks() map[ids.ShardID]ids.Offset {
	ctx, cancel := context.WithTimeout(context.Background(), watermarkTimeout)
	defer cancel()
	nodes := n.broker.Image().Nodes()
	results := make([][]watermark, len(nodes))
	var wg sync.WaitGroup
	for i := range nodes {
		wg.Go(func() { results[i] = n.watermarksOf(ctx, &nodes[i]) })
	}
	wg.Wait()
	all := map[ids.ShardID]ids.Offset{}
	for _, marks := range results {
		for _, m := range marks {
			id := ids.ShardID{Topic: m.Topic, Partition: m.Partition}
			all[id] = max(all[id], m.Offset) // a deposed leader may report the shard too
		}
	}
	return all
}
