package metadata

import (
	"iter"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/ids"
)

// Cache limits, enforced by the controller.
const (
	MaxCaches                 = 100_000 // per cluster
	MaxCreateResources        = 256     // streams plus caches per command
	MaxCacheDisplayNameLength = 256     // bytes
)

// Cache is the immutable metadata of a cache. Its data is in the internal topic with the same ID; see PlaceCache.
type Cache struct {
	ID        ids.TopicID
	Tenant    string
	Namespace string
	Name      string

	DisplayName       string
	Shards            int32
	ReplicationFactor int16
	Consistency       Consistency // for puts, deletes and counter updates; never ConsistencyDefault
	Ephemeral         bool        // held in memory only
	Routing           Routing     // RoutingModulo or RoutingHashTag

	Owner string `rpc:"-"` // see Builder.ActAs
}

// FullName returns "namespace/name".
func (c *Cache) FullName() string { return c.Namespace + "/" + c.Name }

func (c *Cache) compareKey(o *Cache) int {
	return compareNames(c.Tenant, o.Tenant, c.Namespace, o.Namespace, c.Name, o.Name)
}

// compareNames compares its arguments in pairs (a1, b1, a2, b2, ...) and returns the first nonzero result.
func compareNames(pairs ...string) int {
	for i := 0; i+1 < len(pairs); i += 2 {
		if c := strings.Compare(pairs[i], pairs[i+1]); c != 0 {
			return c
		}
	}
	return 0
}

// Cache returns the named cache, or nil if it does not exist.
func (m *Image) Cache(tenant, namespace, name string) *Cache {
	c, _ := m.caches.get(&Cache{Tenant: tenant, Namespace: namespace, Name: name})
	return c
}

// CachesAfter iterates, in name order, over the caches in a namespace that sort after name.
func (m *Image) CachesAfter(tenant, namespace, name string) iter.Seq[*Cache] {
	return takeWhile(ascend(m.caches, &Cache{Tenant: tenant, Namespace: namespace, Name: name}, false),
		func(c *Cache) bool {
			return c.Tenant == tenant && c.Namespace == namespace
		})
}

// Caches iterates over the caches of all tenants, sorted by tenant, namespace and name.
func (m *Image) Caches() iter.Seq[*Cache] { return m.caches.each() }

// CachesIn iterates over the caches of a tenant or namespace.
func (m *Image) CachesIn(s Scope) iter.Seq[*Cache] {
	if s.Namespace != "" {
		return m.CachesAfter(s.Tenant, s.Namespace, "")
	}
	return func(yield func(*Cache) bool) {
		for _, n := range m.Namespaces(s.Tenant) {
			for c := range m.CachesAfter(s.Tenant, n.Name, "") {
				if !yield(c) {
					return
				}
			}
		}
	}
}

// CacheByID returns the cache with the given ID, or nil if there is none. It scans all caches.
func (m *Image) CacheByID(id ids.TopicID) *Cache {
	for c := range m.Caches() {
		if c.ID == id {
			return c
		}
	}
	return nil
}

// CacheCount returns the number of caches in the cluster.
func (m *Image) CacheCount() int { return m.caches.len() }

// PutCache adds a cache or replaces the cache with the same name.
func (b *Builder) PutCache(c *Cache) {
	if ns := b.m.Namespace(c.Tenant, c.Namespace); ns != nil {
		c.Tenant, c.Namespace = ns.Tenant, ns.Name // intern the strings
	}
	replaceRule(b, &b.m.caches, c)
}

// DeleteCache removes an existing cache.
func (b *Builder) DeleteCache(c *Cache) { deleteRule(b, &b.m.caches, c) }

// deleteCaches removes all caches in a namespace, or in the whole tenant if namespace is empty.
func (b *Builder) deleteCaches(tenant, namespace string) {
	deleted := slices.Collect(takeWhile(ascend(b.m.caches, &Cache{Tenant: tenant, Namespace: namespace}, true),
		func(c *Cache) bool {
			return c.Tenant == tenant && (namespace == "" || c.Namespace == namespace)
		}))
	for _, c := range deleted {
		b.DeleteCache(c)
	}
}

// NewCache describes a cache to create.
type NewCache struct {
	TopicRef // the proposer generates the ID; the namespace must exist

	DisplayName       string
	Shards            int32       // 1 to MaxStreamShards; immutable
	ReplicationFactor int16       // 1 to MaxStreamReplicas, including the leader
	Consistency       Consistency // ConsistencyDefault means ConsistencyLeader
	Ephemeral         bool
	Routing           Routing // RoutingModulo or RoutingHashTag; immutable
	AnyRouting        bool    // Routing was not specified, so ignore it when comparing with an existing cache
}

// CreateResources creates streams and caches atomically, like CreateStreams. The result has one item per stream
// followed by one per cache.
type CreateResources struct {
	Streams []NewStream
	Caches  []NewCache // at most MaxCreateResources, including Streams
}

// UpdateCache updates a cache. Nil fields are left unchanged.
type UpdateCache struct {
	Tenant, Namespace, Name string
	DisplayName             *string
	ReplicationFactor       int16       // 0 leaves it unchanged; it cannot be lowered
	Consistency             Consistency // ConsistencyDefault leaves it unchanged
}

// DeleteCache deletes the named cache if it still has the given ID.
type DeleteCache struct {
	Tenant, Namespace, Name string
	ID                      ids.TopicID
}

// PlaceCache creates the internal topic that stores the named cache, unless it exists.
type PlaceCache struct{ Tenant, Namespace, Name string }

func (PlaceCache) command()      {}
func (CreateResources) command() {}
func (UpdateCache) command()     {}
func (DeleteCache) command()     {}

// IsQuorumPair reports whether c has Quorum consistency with two replicas, which tolerates no failure.
func (c *Cache) IsQuorumPair() bool {
	return c.Consistency == ConsistencyQuorum && c.ReplicationFactor == 2
}
