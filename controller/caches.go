package controller

import (
	"cmp"
	"iter"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// createResources creates streams and caches atomically. It returns b, or a new builder if it rolled back.
func (s *state) createResources(b *metadata.Builder, c metadata.CreateResources) (*metadata.Builder, metadata.Result) {
	if n := len(c.Streams) + len(c.Caches); n > metadata.MaxCreateResources {
		return b, errorResult(errcode.InvalidRequest, "request has %d streams and caches; the limit is %d",
			n, metadata.MaxCreateResources)
	}
	items := make([]metadata.ItemResult, 0, len(c.Streams)+len(c.Caches))
	for i := range c.Streams {
		items = append(items, s.createStream(b, &c.Streams[i]))
	}
	for i := range c.Caches {
		items = append(items, s.createCache(b, &c.Caches[i]))
	}
	return s.rollbackOnError(b, items)
}

// rollbackOnError returns b if all items succeeded. Otherwise it marks the created items as not attempted and returns
// a new builder without their changes.
func (s *state) rollbackOnError(b *metadata.Builder, items []metadata.ItemResult) (*metadata.Builder, metadata.Result) {
	failed := false
	for i := range items {
		failed = failed || items[i].Err != nil
	}
	if !failed {
		return b, metadata.Result{Items: items}
	}
	for i := range items {
		if items[i].Err == nil && !items[i].Unchanged {
			items[i] = metadata.ItemResult{Err: errNotAttempted}
		}
	}
	return metadata.NewBuilder(s.image), metadata.Result{Items: items}
}

// createCache creates one cache. Like the control API, it checks values, then existence, then state.
func (s *state) createCache(b *metadata.Builder, n *metadata.NewCache) metadata.ItemResult {
	m := b.Current()
	if err := cmp.Or(checkInMemory(!n.Ephemeral, n.ReplicationFactor, n.Consistency), checkNewCache(n)); err != nil {
		return metadata.ItemResult{Err: err}
	}
	if m.Namespace(n.Tenant, n.Namespace) == nil {
		return metadata.ItemResult{
			Err: errcode.Newf(errcode.ResourceNotFound, "namespace %s does not exist", n.Namespace),
		}
	}
	next := &metadata.Cache{
		ID: n.ID, Tenant: n.Tenant, Namespace: n.Namespace, Name: n.Name, DisplayName: n.DisplayName,
		Shards: n.Shards, ReplicationFactor: n.ReplicationFactor, Consistency: streamConsistency(n.Consistency),
		Ephemeral: n.Ephemeral, Routing: n.Routing,
	}
	if existing := m.Cache(n.Tenant, n.Namespace, n.Name); existing != nil {
		next.ID, next.Owner = existing.ID, existing.Owner
		if n.AnyRouting {
			next.Routing = existing.Routing
		}
		if *next != *existing {
			return metadata.ItemResult{
				Err: metadata.Conflictf(metadata.ConflictExists, "cache %s already exists with a different configuration",
					existing.FullName()),
			}
		}
		return metadata.ItemResult{Cache: existing, Unchanged: true}
	}
	if err := cmp.Or(checkCacheCapacity(m, n), s.checkCachePair(nil, next)); err != nil {
		return metadata.ItemResult{Err: err}
	}
	b.PutCache(next)
	return metadata.ItemResult{Cache: next}
}

// checkCacheCapacity checks that the cluster can hold a new cache. Cache shards are placed on first use, but the
// replication factor must be satisfiable, as for a stream.
func checkCacheCapacity(m *metadata.Image, n *metadata.NewCache) error {
	_, err := eligible(candidates(m, n.ID, nil), int(n.ReplicationFactor))
	switch {
	case n.ID.IsZero():
		return errcode.Newf(errcode.Internal, "cache ID is missing") // a bug in the proposer
	case err != nil:
		return err
	case m.CacheCount() >= metadata.MaxCaches:
		return errcode.Newf(errcode.PolicyViolation, "the cluster has reached its limit of %d caches",
			metadata.MaxCaches)
	}
	return nil
}

func checkNewCache(n *metadata.NewCache) error {
	if err := metadata.ValidateName("namespace", n.Namespace); err != nil {
		return err
	}
	if err := metadata.ValidateName("cache", n.Name); err != nil {
		return err
	}
	switch {
	case n.Shards < 1 || n.Shards > metadata.MaxStreamShards:
		return errcode.Newf(errcode.InvalidPartitions, "shard count must be 1 to %d, got %d",
			metadata.MaxStreamShards, n.Shards)
	case n.ReplicationFactor < 1 || n.ReplicationFactor > metadata.MaxStreamReplicas:
		return errcode.Newf(errcode.InvalidReplicationFactor, "replication factor must be 1 to %d, got %d",
			metadata.MaxStreamReplicas, n.ReplicationFactor)
	case n.Ephemeral && n.ReplicationFactor > 1:
		return errcode.Newf(errcode.InvalidReplicationFactor, "an in-memory cache cannot be replicated")
	case n.Consistency > metadata.ConsistencyQuorum:
		return errcode.Newf(errcode.Internal, "cache %.64q has an invalid consistency level", n.Name)
	case n.Routing != metadata.RoutingModulo && n.Routing != metadata.RoutingHashTag:
		return errcode.Newf(errcode.Internal, "cache %.64q has an invalid routing", n.Name)
	}
	return checkCacheDisplayName(n.DisplayName)
}

func checkCacheDisplayName(name string) error {
	if len(name) > metadata.MaxCacheDisplayNameLength {
		return errcode.Newf(errcode.InvalidRequest, "display name exceeds %d bytes", metadata.MaxCacheDisplayNameLength)
	}
	return nil
}

func (s *state) updateCache(b *metadata.Builder, c metadata.UpdateCache) metadata.ItemResult {
	existing, err := findCache(b.Current(), c.Tenant, c.Namespace, c.Name)
	if err != nil {
		return metadata.ItemResult{Err: err}
	}
	next := *existing
	next.DisplayName = *cmp.Or(c.DisplayName, &existing.DisplayName)
	next.ReplicationFactor = cmp.Or(c.ReplicationFactor, existing.ReplicationFactor)
	next.Consistency = cmp.Or(c.Consistency, existing.Consistency)
	if next == *existing {
		return metadata.ItemResult{Cache: existing, Unchanged: true}
	}
	if c.Consistency > metadata.ConsistencyQuorum {
		return metadata.ItemResult{Err: errcode.New(errcode.Internal, "invalid consistency level")}
	}
	err = cmp.Or(checkCacheDisplayName(next.DisplayName), checkInMemory(!next.Ephemeral, 1, c.Consistency),
		checkFactorChange(b.Current(), !next.Ephemeral, int(existing.ReplicationFactor), int(next.ReplicationFactor)),
		s.checkCachePair(existing, &next))
	if err == nil && cacheTopic(b.Current(), existing) != nil {
		err = s.updateStream(b, &metadata.UpdateStream{
			Stream: metadata.TopicRef{ID: next.ID}, ReplicationFactor: c.ReplicationFactor, Consistency: c.Consistency,
		}).Err
	}
	if err != nil {
		return metadata.ItemResult{Err: err}
	}
	b.PutCache(&next)
	return metadata.ItemResult{Cache: &next}
}

// deleteCache deletes a cache only if its ID matches, so a concurrently re-created cache survives.
func deleteCache(b *metadata.Builder, c metadata.DeleteCache) error {
	existing, err := findCache(b.Current(), c.Tenant, c.Namespace, c.Name)
	switch {
	case err != nil:
		return err
	case existing.ID != c.ID:
		return cacheNotFound(c.Namespace, c.Name)
	}
	deleteCacheTopics(b, slices.Values([]*metadata.Cache{existing}))
	b.DeleteCache(existing)
	return nil
}

func findCache(m *metadata.Image, tenant, namespace, name string) (*metadata.Cache, error) {
	c := m.Cache(tenant, namespace, name)
	if c == nil {
		return nil, cacheNotFound(namespace, name)
	}
	return c, nil
}

func cacheNotFound(namespace, name string) error {
	return errcode.Newf(errcode.ResourceNotFound, "cache %.64q does not exist in namespace %.64q", name, namespace)
}

func (s *state) placeCache(b *metadata.Builder, c metadata.PlaceCache) error {
	existing, err := findCache(b.Current(), c.Tenant, c.Namespace, c.Name)
	if err != nil || b.Current().TopicByID(existing.ID) != nil {
		return err
	}
	_, err = s.createTopic(b, new(metadata.CacheTopic(existing)))
	return err
}

// deleteCacheTopics deletes the topics that store the given caches.
func deleteCacheTopics(b *metadata.Builder, caches iter.Seq[*metadata.Cache]) {
	var deleted []ids.TopicID
	for c := range caches {
		if t := cacheTopic(b.Current(), c); t != nil {
			b.DeleteTopic(t)
			deleted = append(deleted, t.ID)
		}
	}
	if len(deleted) > 0 {
		b.RecordDeletions(deleted)
	}
}

// cacheTopic returns the topic that stores c, or nil if c has not been placed.
func cacheTopic(m *metadata.Image, c *metadata.Cache) *metadata.Topic {
	if t := m.TopicByID(c.ID); t != nil && t.Internal {
		return t
	}
	return nil
}

// cachesOf iterates over a tenant's caches.
func cachesOf(m *metadata.Image, tenant string) iter.Seq[*metadata.Cache] {
	return func(yield func(*metadata.Cache) bool) {
		for _, ns := range m.Namespaces(tenant) {
			for c := range m.CachesAfter(tenant, ns.Name, "") {
				if !yield(c) {
					return
				}
			}
		}
	}
}
