package kafkaproto

import (
	"errors"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
)

// leaderHints collects the leader hints of one response (KIP-951). Addresses come from the same image that Metadata
// uses. Uncertain hints are omitted, because clients prefer a hint to their cached metadata.
type leaderHints struct {
	image *cluster.Image
	nodes []cluster.Node // the distinct brokers that the hints refer to
}

// find returns the leader hint for err. The hint is unset unless err identifies a live leader.
func (h *leaderHints) find(err error) leaderHint {
	var e *errcode.NotLeaderError
	if err == nil || !errors.As(err, &e) || e.Leader < 0 || e.Epoch < 0 {
		return leaderHint{leader: ids.NoBroker}
	}
	n, ok := h.image.Node(ids.BrokerID(e.Leader))
	if !ok || !n.Live || n.KafkaHost == "" {
		return leaderHint{leader: ids.NoBroker}
	}
	known := false
	for i := range h.nodes {
		known = known || h.nodes[i].Broker == n.Broker
	}
	if !known {
		h.nodes = append(h.nodes, n)
	}
	return leaderHint{leader: n.Broker, epoch: ids.LeaderEpoch(e.Epoch)}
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
func appendEndpoints(dst []byte, nodes []cluster.Node) []byte {
	if len(nodes) == 0 {
		return append(dst, 0)
	}
	content := wire.AppendUvarint(nil, len(nodes)+1)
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
	dst = append(dst, 1, 0)
	dst = wire.AppendUvarint(dst, len(content))
	return append(dst, content...)
}
