package server

import (
	"fmt"
	"net/http"

	"github.com/felixlog/felix/controller/api/apitypes"
)

// shardFaults lists this node's faulty shards by name, including those of internal topics.
func (n *Node) shardFaults() []apitypes.ShardFault {
	if n.broker == nil {
		return nil
	}
	var out []apitypes.ShardFault
	img := n.broker.Image()
	for _, f := range n.broker.Faults() {
		if t := img.TopicByID(f.Shard.Topic); t != nil {
			out = append(out, apitypes.ShardFault{
				ShardName: apitypes.ShardName{
					TenantID: t.Tenant, Namespace: t.Namespace, Stream: t.Name, Shard: int(f.Shard.Partition),
					Kind: "stream",
				},
				Node: n.config.NodeID, Fault: f.Fault.String(),
			})
		}
	}
	return out
}

// serveHealth is like the readiness probe, but also fails if a shard has a fault or the disk is full. The listener is
// unauthenticated, so the response names no topics.
func (a *adminServer) serveHealth(w http.ResponseWriter, _ *http.Request) {
	if state := readiness(a.state.Load()); state != serving {
		writeText(w, http.StatusServiceUnavailable, state.String())
	} else if n := len(a.faults()); n > 0 {
		writeText(w, http.StatusServiceUnavailable, fmt.Sprintf("faulty shards: %d; see felixctl cluster status", n))
	} else if a.diskFull() {
		writeText(w, http.StatusServiceUnavailable, "disk is full")
	} else {
		writeText(w, http.StatusOK, "healthy")
	}
}
