package health

import (
	"fmt"
	"slices"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Behind describes why the cluster cannot rely on this node's replicas while another node stops, or returns "". It adds
// to CatchingUp the problems that can begin at any time. They count only for replicated shards that are online,
// because stopping another node takes nothing from the rest.
func (n *Node) Behind() string {
	if pending := n.CatchingUp(); pending != "" || n.Agent == nil {
		return pending
	}
	state := replicaState{self: n.Broker.Self(), faults: map[ids.ShardID]broker.Fault{}}
	switch {
	case n.Broker.Health().DiskStalled():
		state.nodeProblem = "disk is not responding"
	case n.Broker.Health().DiskFull():
		state.nodeProblem = "disk is full"
	case !n.Agent.Valid():
		// The metadata of a node that is cut off still shows it as in sync.
		state.nodeProblem = "no connection to the controllers"
	}
	for _, f := range n.Broker.Faults().List() {
		id := f.Shard.WithKind(ids.RecordLog)
		state.faults[id] = max(state.faults[id], f.Fault)
	}
	return state.describe(n.Controller.Image())
}

// replicaState is a broker's own knowledge about its replicas.
type replicaState struct {
	self        ids.BrokerID
	nodeProblem string // affects all replicas
	faults      map[ids.ShardID]broker.Fault
}

// describe names one replica that does not replicate and the reason, or returns "".
func (s replicaState) describe(image *metadata.Image) string {
	for t := range image.EachTopic {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if !t.Durable || len(p.Replicas) == 1 || !slices.Contains(p.Replicas, s.self) {
				continue
			}
			if problem := s.problem(t.Shard(int32(i)), p); problem != "" && image.Offline(t, p) == metadata.Online {
				return fmt.Sprintf("cannot replicate partition %d of %s (%s); do not stop another node", i, t.FullName(), problem)
			}
		}
	}
	return ""
}

func (s replicaState) problem(id ids.ShardID, p *metadata.Partition) string {
	switch {
	case s.nodeProblem != "":
		return s.nodeProblem
	case s.faults[id] >= broker.FaultReadOnly:
		return "its log cannot be written"
	case !slices.Contains(p.InSync(), s.self):
		// This includes a follower that is halted, or that its leader cannot reach.
		return "out of sync"
	default:
		return ""
	}
}
