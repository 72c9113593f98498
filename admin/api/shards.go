package api

import (
	"iter"
	"slices"
	"strconv"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Kinds of resource that have shards. The shards of a cache are assigned, and listed, from its first use.
const (
	kindStream = "stream"
	kindCache  = "cache"
)

// shard refers to one partition of a topic.
type shard struct {
	topic *metadata.Topic
	cache *metadata.Cache // the cache that topic stores, or nil
	index int
}

func (s shard) id() ids.ShardID { return s.topic.Shard(int32(s.index)) }

func (s shard) partition() *metadata.Partition { return &s.topic.Partitions[s.index] }

func (s shard) name() apitypes.ShardName {
	if c := s.cache; c != nil {
		return apitypes.ShardName{TenantID: c.Tenant, Namespace: c.Namespace, Stream: c.Name, Shard: s.index, Kind: kindCache}
	}
	t := s.topic
	return apitypes.ShardName{TenantID: t.Tenant, Namespace: t.Namespace, Stream: t.Name, Shard: s.index, Kind: kindStream}
}

// key returns the shard's pagination key.
func (s shard) key() []string {
	n := s.name()
	return []string{n.TenantID, n.Namespace, n.Kind, n.Stream, strconv.Itoa(s.index)}
}

// shardsPage parses the pagination parameters of a shard listing and returns the shards after the cursor.
func (c *call) shardsPage(kind string) (page, iter.Seq[shard], error) {
	p, err := c.parsePage(kind, 5)
	if err != nil || p.after == nil {
		return p, allShards(c.image), err
	}
	last, err := strconv.ParseUint(p.after[4], 10, 31)
	if err != nil {
		return p, nil, badRequest("invalid cursor: pass the next_cursor returned by this endpoint")
	}
	return p, shardsFrom(c.image, [4]string(p.after), int(last)+1), nil
}

func allShards(m *metadata.Image) iter.Seq[shard] { return shardsFrom(m, [4]string{}, 0) }

// shardsFrom iterates over the shards of streams, caches and coordinators, ordered by tenant, namespace, kind, name
// and index. It starts at shard first of the resource whose key begins with start.
func shardsFrom(m *metadata.Image, start [4]string, first int) iter.Seq[shard] {
	return func(yield func(shard) bool) {
		for s := range firstShards(m, start) {
			n := s.name()
			order := slices.Compare([]string{n.TenantID, n.Namespace, n.Kind, n.Stream}, start[:])
			if order == 0 {
				s.index = first
			}
			for ; order >= 0 && s.index < len(s.topic.Partitions); s.index++ {
				if !yield(s) {
					return
				}
			}
		}
	}
}

// firstShards iterates over shard 0 of each resource. It seeks to start, but may include some earlier resources.
func firstShards(m *metadata.Image, start [4]string) iter.Seq[shard] {
	return func(yield func(shard) bool) {
		for _, t := range m.CoordinatorTopics() {
			if !yield(shard{topic: t}) {
				return
			}
		}
		for _, tenant := range m.Tenants() {
			for _, ns := range m.Namespaces(tenant.Name) {
				order, kind, after := slices.Compare([]string{ns.Tenant, ns.Name}, start[:2]), kindCache, ""
				if order == 0 && start[3] != "" {
					kind, after = start[2], start[3][:len(start[3])-1]
				}
				if order >= 0 && !yieldNamespace(m, ns, kind, after, yield) {
					return
				}
			}
		}
	}
}

// yieldNamespace yields shard 0 of the caches and then the streams of ns that follow the given kind and name. It
// reports whether to continue.
func yieldNamespace(m *metadata.Image, ns *metadata.Namespace, kind, after string, yield func(shard) bool) bool {
	if kind == kindCache {
		for c := range m.CachesAfter(ns.Tenant, ns.Name, after) {
			if t := m.TopicByID(c.ID); t != nil && !yield(shard{topic: t, cache: c}) {
				return false
			}
		}
		after = ""
	}
	for t := range streamsAfter(m, ns.Tenant, ns.Name, page{after: []string{after}}) {
		if !yield(shard{topic: t}) {
			return false
		}
	}
	return true
}

// learners returns the brokers that are copying p in order to join its replica set.
func learners(p *metadata.Partition) []ids.BrokerID {
	return metadata.Subtract(p.Target(), p.Replicas)
}

func nodeNames(m *metadata.Image, brokers []ids.BrokerID) []string {
	names := make([]string, len(brokers))
	for i, b := range brokers {
		names[i] = nodeName(m, b)
	}
	return names
}
