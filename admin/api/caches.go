package api

import (
	"cmp"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// cacheOf returns the API representation of c.
func cacheOf(c *metadata.Cache) apitypes.Cache {
	out := apitypes.Cache{
		TenantID: c.Tenant, Namespace: c.Namespace, Cache: c.Name, DisplayName: c.DisplayName, Shards: int(c.Shards),
		ReplicationFactor: int(c.ReplicationFactor), Consistency: consistencyName(c.Consistency), Durable: !c.Ephemeral,
	}
	if c.Routing != metadata.RoutingModulo {
		out.Routing = c.Routing.String()
	}
	return out
}

// authorizeCache checks that the caller may manage the cache.
func (c *call) authorizeCache(namespace, cache string) error {
	tenant := c.params["tenant"]
	if c.identity.Grants.AllowedCache(auth.CacheManage, tenant, namespace, cache) {
		return nil
	}
	return c.forbid(auth.CacheManage, "cache:"+tenant+"/"+truncate(namespace)+"/"+truncate(cache))
}

func listCaches(c *call) (response, error) {
	tenant, namespace := c.params["tenant"], c.params["namespace"]
	selects, err := c.parseSelection(auth.CacheManage, auth.CacheRead, "cache", c.mayUseCache)
	if err != nil {
		return response{}, err
	}
	p, err := c.parsePage("caches", 1)
	if err != nil {
		return response{}, err
	}
	if c.image.Namespace(tenant, namespace) == nil {
		return response{}, notFound("namespace %s does not exist", truncate(namespace))
	}
	after := ""
	if p.after != nil {
		after = p.after[0]
	}
	allowed := filter(c.image.CachesAfter(tenant, namespace, after), func(k *metadata.Cache) bool {
		return selects(k.Name, c.identity.Grants.AllowedCache(auth.CacheManage, tenant, namespace, k.Name))
	})
	return ok(paginate(p, allowed, func(k *metadata.Cache) []string { return []string{k.Name} },
		func(k *metadata.Cache) any { return cacheOf(k) })), nil
}

// cache authorizes the caller and returns the cache named in the path.
func (c *call) cache() (*metadata.Cache, error) {
	namespace, name := c.params["namespace"], c.params["cache"]
	if err := c.authorizeCache(namespace, name); err != nil {
		return nil, err
	}
	k := c.image.Cache(c.params["tenant"], namespace, name)
	if k == nil {
		return nil, cacheNotFound(namespace, name)
	}
	return k, nil
}

func cacheNotFound(namespace, name string) error {
	return notFound("cache %s does not exist in namespace %s", truncate(name), truncate(namespace))
}

func getCache(c *call) (response, error) {
	namespace, name := c.params["namespace"], c.params["cache"]
	if visible, err := c.boolQuery("visible"); err != nil {
		return response{}, err
	} else if visible && c.mayUseCache(name) {
		if k := c.image.Cache(c.params["tenant"], namespace, name); k != nil {
			return ok(cacheOf(k)), nil
		}
		return response{}, cacheNotFound(namespace, name)
	} else if visible && !c.identity.Grants.AllowedCache(auth.CacheManage, c.params["tenant"], namespace, name) {
		return response{}, c.forbid(auth.CacheRead, "cache:"+c.params["tenant"]+"/"+truncate(namespace)+"/"+truncate(name))
	}
	k, err := c.cache()
	if err != nil {
		return response{}, err
	}
	return ok(cacheOf(k)), nil
}

func createCache(c *call) (response, error) {
	var req apitypes.CacheRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	return c.createOne(apitypes.ResourcesRequest{Caches: []apitypes.CacheRequest{req}})
}

// newCache validates a create request and converts it to a command item.
func (c *call) newCache(req *apitypes.CacheRequest) (metadata.NewCache, error) {
	n := metadata.NewCache{
		TopicRef:          c.newTopicRef(req.Cache),
		Shards:            int32(valueOr(req.Shards, 1)),
		ReplicationFactor: c.replicationFactor(req.ReplicationFactor, valueOr(req.Durable, true)),
		DisplayName:       req.DisplayName,
		Ephemeral:         !valueOr(req.Durable, true),
		AnyRouting:        req.Routing == nil,
	}
	err := cmp.Or(
		metadata.ValidateName("cache", n.Name),
		checkRange("shards", req.Shards, metadata.MaxStreamShards),
		checkRange("replication_factor", req.ReplicationFactor, metadata.MaxStreamReplicas),
		parseEnum(&n.Consistency, req.Consistency, initialConsistency(n.ReplicationFactor)),
		parseEnum(&n.Routing, req.Routing, metadata.ParseCacheRouting),
		checkDisplayName(req.DisplayName),
	)
	return n, err
}

func patchCache(c *call) (response, error) {
	if err := c.authorizeCache(c.params["namespace"], c.params["cache"]); err != nil {
		return response{}, err
	}
	var req struct {
		apitypes.CachePatch
		Cache   any `json:"cache"`
		Shards  any `json:"shards"`
		Routing any `json:"routing"`
	}
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	var level metadata.Consistency
	err := cmp.Or(
		immutable("cache", req.Cache),
		immutable("shards", req.Shards),
		immutable("routing", req.Routing),
		checkRange("replication_factor", req.ReplicationFactor, metadata.MaxStreamReplicas),
		parseEnum(&level, req.Consistency, parseConsistency),
		checkDisplayName(valueOr(req.DisplayName, "")),
	)
	if err != nil {
		return response{}, err
	}
	item, err := c.proposeItem(metadata.UpdateCache{
		Tenant: c.params["tenant"], Namespace: c.params["namespace"], Name: c.params["cache"],
		DisplayName: req.DisplayName, ReplicationFactor: int16(valueOr(req.ReplicationFactor, 0)), Consistency: level,
	})
	if err != nil {
		return response{}, err
	}
	return ok(cacheOf(item.Cache)), nil
}
