package felixproto

import (
	"context"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// handleTopology lists the brokers that have an advertised address. A single node reports itself as a one-node
// cluster.
func (st *stream) handleTopology() (wire.Message, error) {
	if err := st.checkTenantExists(st.c.s.opts.Broker.Image()); err != nil {
		return nil, err
	}
	view := &wire.TopologyView{}
	for _, p := range st.c.s.peers() {
		if p.Addr != "" {
			view.Brokers = append(view.Brokers, wire.Broker{NodeID: p.NodeID, Addr: p.Addr})
		}
	}
	return view, nil
}

// peers returns the brokers that accept clients. Currently that is only this node, unless it is shutting down.
func (s *Server) peers() []Peer {
	if s.draining.Load() {
		return nil
	}
	return []Peer{{NodeID: s.opts.NodeID, Addr: s.opts.Advertise}}
}

// owner returns a broker's node ID and, if known, its client address.
func (s *Server) owner(number int32) wire.Owner {
	node, ok := s.opts.Broker.Image().Node(ids.BrokerID(number))
	if !ok {
		return wire.Owner{}
	}
	owner := wire.Owner{NodeID: string(node.ID)}
	if node.Broker == s.opts.Broker.Self() {
		owner.Addr = s.opts.Advertise
	}
	return owner
}

// discoverTopic looks up a topic for a discovery request and returns nil if it does not exist. Discovery requires no
// permission but is limited to the caller's tenant.
func (st *stream) discoverTopic(tenant, namespace, name string) (*cluster.Topic, error) {
	if err := st.checkSameTenant([]byte(tenant)); err != nil {
		return nil, err
	}
	image := st.c.s.opts.Broker.Image()
	if err := st.checkTenantExists(image); err != nil {
		return nil, err
	}
	topic := image.Topic(tenant, namespace, name)
	if topic != nil && topic.Internal {
		topic = nil
	}
	return topic, nil
}

func (st *stream) handleStreamShards(m *wire.StreamShards) (wire.Message, error) {
	topic, err := st.discoverTopic(m.TenantID, m.Namespace, m.Stream)
	if err != nil {
		return nil, err
	}
	view := &wire.StreamShardsView{RequestID: m.RequestID}
	if topic != nil {
		view.Shards = uint32(len(topic.Partitions))
		if topic.Routing == cluster.RoutingJumpHash {
			view.Routing = wire.MappingJumpHash
		}
	}
	return view, nil
}

func (st *stream) handleCacheShards(m *wire.CacheShards) (wire.Message, error) {
	c, err := st.findCache(m.CacheScope)
	if err != nil {
		return nil, err
	}
	view := &wire.CacheShardsView{RequestID: m.RequestID}
	if c != nil {
		view.Shards = uint32(c.Shards)
	}
	return view, nil
}

func (st *stream) handleShardOwners(ctx context.Context, m *wire.ShardOwners) (wire.Message, error) {
	topic, err := st.discoverTopic(m.TenantID, m.Namespace, m.Name)
	if m.Kind == wire.KindCache {
		topic, err = st.discoverCacheTopic(ctx,
			wire.CacheScope{TenantID: m.TenantID, Namespace: m.Namespace, Cache: m.Name})
	}
	if err != nil {
		return nil, err
	}
	view := &wire.ShardOwnersView{RequestID: m.RequestID}
	if topic == nil {
		return view, nil // an empty list means that the name is unknown
	}
	for i, p := range topic.Partitions {
		o := wire.ShardOwner{Shard: uint32(i), Generation: uint64(max(p.Epoch, 0))}
		if p.Leader == ids.NoBroker {
			o.Unavailable = wire.ReasonNotAssigned
		} else {
			owner := st.c.s.owner(int32(p.Leader))
			o.NodeID, o.Addr = owner.NodeID, owner.Addr
		}
		view.Owners = append(view.Owners, o)
	}
	return view, nil
}
