package kafkaproto

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
	"github.com/felixlog/felix/metadata"
)

// leaderHints collects the leader hints of one response (KIP-951). All hints come from one image, the latest when the
// response is encoded. Uncertain hints are omitted, because clients prefer a hint to their cached metadata.
type leaderHints struct {
	srv   *Server
	conn  *conn
	image *metadata.Image // nil until a hint is needed
	nodes []metadata.Node // the distinct brokers that the hints refer to
}

// find returns the leader hint for a partition that failed with err. t is nil if the topic was not found.
func (h *leaderHints) find(t *metadata.Topic, partition int32, err error) leaderHint {
	none := leaderHint{leader: ids.NoBroker}
	if err == nil || t == nil {
		return none
	}
	notLeader := errcode.Of(err).Kafka() == errcode.NotLeader.Kafka()
	if !notLeader && errcode.Of(err) != errcode.FencedEpoch {
		return none
	}
	if h.image == nil {
		h.image = h.srv.backend.Image()
	}
	p := assignment(h.image, t.Shard(partition))
	if p == nil || notLeader && p.Leader == h.srv.backend.Self() {
		return none
	}
	n, ok := h.conn.listener.node(h.image, p.Leader)
	if !ok || !advertised(h.image, &n) {
		return none
	}
	known := false
	for i := range h.nodes {
		known = known || h.nodes[i].Broker == n.Broker
	}
	if !known {
		h.nodes = append(h.nodes, n)
	}
	return leaderHint{leader: n.Broker, epoch: p.Epoch}
}

// leaderHint identifies a partition's current leader for a client that contacted the wrong broker (KIP-951). The hint
// is unset if leader is NoBroker.
type leaderHint struct {
	leader ids.BrokerID
	epoch  ids.LeaderEpoch
}

// appendLeader appends h as a CurrentLeader tagged field.
func (h leaderHint) appendLeader(dst []byte, tag byte) []byte {
	const size = 4 + 4 + 1
	dst = append(dst, tag, size)
	dst = wire.AppendInt32(dst, int32(h.leader))
	dst = wire.AppendInt32(dst, int32(h.epoch))
	return append(dst, 0)
}

// appendEndpoints appends a response's top-level tagged fields: NodeEndpoints with the addresses of nodes, if there
// are any.
func appendEndpoints(dst []byte, nodes []metadata.Node) []byte {
	if len(nodes) == 0 {
		return append(dst, 0)
	}
	content := appendEndpointArray(nil, nodes)
	dst = append(dst, 1, 0)
	dst = wire.AppendUvarint(dst, len(content))
	return append(dst, content...)
}

func appendEndpointArray(content []byte, nodes []metadata.Node) []byte {
	content = wire.AppendUvarint(content, len(nodes)+1)
	for i := range nodes {
		n := &nodes[i]
		content = wire.AppendInt32(content, int32(n.Broker))
		content = wire.AppendString(content, n.KafkaHost, true)
		content = wire.AppendInt32(content, n.KafkaPort)
		if n.Rack == "" {
			content = wire.AppendNullString(content, true)
		} else {
			content = wire.AppendString(content, n.Rack, true)
		}
		content = append(content, 0)
	}
	return content
}
