package cluster

import "github.com/felixlog/felix/internal/ids"

// Available reports whether the node can be given new leadership.
func (n Node) Available() bool { return n.Live && !n.Unreachable }

// MonitorEpoch returns the number of StartMonitor commands that have been applied.
func (m *Image) MonitorEpoch() int64 { return m.monitorEpoch }

// SetMonitorEpoch sets the value of Image.MonitorEpoch.
func (b *Builder) SetMonitorEpoch(epoch int64) { b.m.monitorEpoch = epoch }

// StartMonitor makes the proposer the only controller that may grant and expire leases. Result.First is its epoch.
type StartMonitor struct{}

// UpdateFleet records the liveness of nodes, replaces failed leaders and plans the replacement of missing replicas.
// It is rejected unless MonitorEpoch is current, so a deposed controller cannot expire a lease that its successor renewed.
type UpdateFleet struct {
	MonitorEpoch int64
	Nodes        []NodeState
}

// NodeState is the controller's view of a node. It is ignored if the node has registered again.
type NodeState struct {
	Broker      ids.BrokerID
	Incarnation uint64
	Live        bool
	Unreachable bool
	Suspects    []ids.BrokerID // the nodes that this node cannot reach
}

// StopNode announces that a node is shutting down, so that it receives no new leadership.
type StopNode struct {
	Broker      ids.BrokerID
	Incarnation uint64
	// Surrender reports that the node has stopped using its lease, so its shards can fail over at once.
	Surrender bool
}

// RemoveNode declares that a node that is down will not return. Its replicas are copied to other nodes.
type RemoveNode struct{ ID ids.NodeID }

// AbandonShard brings an offline shard back with the replicas that are live, or with an empty log if there are none.
// Records that only the other replicas hold are lost.
type AbandonShard struct {
	Topic     ids.TopicID
	Partition int32
}

func (StartMonitor) command() {}
func (UpdateFleet) command()  {}
func (StopNode) command()     {}
func (RemoveNode) command()   {}
func (AbandonShard) command() {}
