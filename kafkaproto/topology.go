package kafkaproto

import (
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// online reports whether clients should consider n to be running. An unreachable or stopping node stays online while it
// leads a partition, because it may still be serving.
func online(image *metadata.Image, n *metadata.Node) bool {
	return n.Live && (!n.Unreachable || image.Load(n.Broker).Leaders > 0)
}

// advertised reports whether responses may direct clients to n.
func advertised(image *metadata.Image, n *metadata.Node) bool {
	return n.KafkaHost != "" && online(image, n)
}

// controllerID returns the broker to which clients should send admin requests. Every broker forwards them to the
// controller, so any healthy one will do. If none is healthy, it returns this node.
func (s *Server) controllerID(image *metadata.Image, nodes []metadata.Node) ids.BrokerID {
	for i := range nodes {
		if n := &nodes[i]; advertised(image, n) && !n.Unreachable {
			return n.Broker
		}
	}
	return s.backend.Self()
}

// partitionState is a partition as Metadata and DescribeTopicPartitions report it.
type partitionState struct {
	leader, epoch          int32
	replicas, isr, offline []int32
	failure                errcode.Kind
}

func (c *call) partitionState(image *metadata.Image, t *metadata.Topic, index int32) partitionState {
	s, p := c.srv, &t.Partitions[index]
	out := partitionState{
		leader: int32(p.Leader), epoch: int32(p.Epoch), replicas: wireBrokers(allReplicas(p)),
		isr: wireBrokers(p.InSync()), offline: []int32{},
	}
	for _, b := range out.replicas {
		n, _ := image.Node(ids.BrokerID(b))
		if !online(image, &n) || n.Broker == s.backend.Self() && s.backend.Offline(t.Shard(index)) {
			out.offline = append(out.offline, b)
		}
	}
	// As in Kafka, the last leader of an offline partition stays in the ISR.
	out.isr = slices.DeleteFunc(out.isr, func(b int32) bool { return b != out.leader && slices.Contains(out.offline, b) })
	switch leader, known := c.conn.listener.node(image, p.Leader); {
	case !known || slices.Contains(out.offline, out.leader) || t.AwaitsDirectory(p):
		out.leader, out.failure = int32(ids.NoBroker), errcode.NoLeader
	case leader.KafkaHost == "":
		out.leader, out.failure = int32(ids.NoBroker), errcode.ListenerNotFound
	}
	return out
}

// allReplicas returns p's replicas in Kafka's form. During a reassignment, that is the target followed by the replicas
// that are being removed (KIP-455).
func allReplicas(p *metadata.Partition) []ids.BrokerID {
	if len(p.Target()) == 0 {
		return p.Replicas
	}
	return slices.Concat(p.Target(), subtract(p.Replicas, p.Target()))
}

// subtract returns the brokers of a that are not in b.
func subtract(a, b []ids.BrokerID) []ids.BrokerID {
	return slices.DeleteFunc(slices.Clone(a), func(id ids.BrokerID) bool { return slices.Contains(b, id) })
}

// assignment returns a shard's assignment, or nil if the image does not have the shard.
func assignment(image *metadata.Image, id ids.ShardID) *metadata.Partition {
	t := image.TopicByID(id.Topic)
	if t == nil || id.Partition < 0 || int(id.Partition) >= len(t.Partitions) {
		return nil
	}
	return &t.Partitions[id.Partition]
}
