package health

import (
	"context"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

// imageVersionMethod returns the version of a node's metadata. Unlike a report, it does not visit the node's shards.
var imageVersionMethod = rpc.NewMethod[rpc.Empty, uint64]("Health.ImageVersion", rpc.Control)

func (n *Node) imageVersion(context.Context, ids.NodeID, rpc.Empty) (uint64, error) {
	return n.Controller.Image().Version(), nil
}

// ImageVersions returns the version of the metadata on each live broker that responds.
func (c Cluster) ImageVersions(ctx context.Context) map[ids.NodeID]uint64 {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	var nodes []rpc.Target
	for _, node := range c.Image().Nodes() {
		if node.Live {
			nodes = append(nodes, rpc.Target{ID: node.ID, Addr: node.PeerAddr})
		}
	}
	versions := map[ids.NodeID]uint64{}
	for r := range imageVersionMethod.Broadcast(ctx, c.RPC, nodes, rpc.Empty{}) {
		if r.Err == nil {
			versions[r.From.ID] = r.Value
		}
	}
	return versions
}
