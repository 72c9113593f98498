package console

import (
	"cmp"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/routing"
)

func cacheScreens() []screen {
	const path = "/caches/{ns}/{cache}"
	put := action{command: putCommand, run: putEntry}
	return []screen{
		{
			path: "/caches", section: "caches", template: "caches", load: loadCaches,
			actions: map[string]action{"create": {command: createCacheCommand, run: createCache}},
		},
		{
			path: path, section: "caches", template: "cache", load: loadCacheKeys,
			actions: map[string]action{"put": put, "delete": {
				command: func(r *request) command { return r.cacheCommand("cache", "rm").on("yes", true) },
				confirm: func(r *request) string { return r.path("cache") }, run: deleteCache,
			}},
		},
		{
			path: path + "/entry", section: "caches", template: "cache-entry", load: loadEntry,
			actions: map[string]action{
				"put": put,
				"delete": {
					command: func(r *request) command { return r.cacheCommand("cache", "del").arg(r.raw("key")) },
					confirm: func(r *request) string { return r.value("key") }, run: deleteEntry,
				},
				"add": {
					command: func(r *request) command {
						return r.cacheCommand("counter", "add").arg(r.raw("key")).arg(cmp.Or(r.value("delta"), "1"))
					},
					run: addToCounter,
				},
				"expire-counter": {
					command: func(r *request) command {
						return r.cacheCommand("counter", "expire").arg(r.raw("key")).arg(cmp.Or(enteredTTL(r), "never"))
					},
					run: expireCounter,
				},
				"delete-counter": {
					command: func(r *request) command { return r.cacheCommand("counter", "del").arg(r.raw("key")) },
					confirm: func(r *request) string { return r.value("key") }, run: deleteCounter,
				},
			},
		},
		{path: path + "/download", section: "caches", serve: download(downloadEntry)},
		{path: path + "/watch", section: "caches", template: "cache-watch", load: func(r *request) (any, error) {
			return r.describeCache()
		}},
		{path: path + "/events", section: "caches", template: "cache-watch", serve: watchCache},
	}
}

type cacheList struct {
	apitypes.Page[apitypes.Cache]
	MayCreate bool
}

func loadCaches(r *request) (any, error) {
	page := cacheList{MayCreate: r.hasAny(auth.CacheManage)}
	query := url.Values{"visible": {"true"}, "limit": {strconv.Itoa(pageSize)}, "search": {r.value("search")}}
	err := r.getPage(r.namespacePath("caches"), query, &page.Page)
	return page, err
}

func createCacheCommand(r *request) command {
	return r.scoped(felixctl("cache", "create").arg(r.value("name")).flag("partitions", r.value("shards")).
		flag("replication", r.value("replication")).flag("consistency", strings.ToLower(r.value("consistency"))).
		on("durable=false", r.value("memory") != ""))
}

func createCache(r *request) (outcome, error) {
	shards, shardsErr := r.number("shards", 1)
	factor, factorErr := r.number("replication", 0)
	if err := cmp.Or(shardsErr, factorErr); err != nil {
		return outcome{}, err
	}
	in := apitypes.CacheRequest{
		Cache: r.value("name"), Shards: &shards, Durable: new(r.value("memory") == ""),
		Consistency: new(cmp.Or(r.value("consistency"), apitypes.ConsistencyAuto)),
		Routing:     new(apitypes.RoutingHashTag),
	}
	var existing apitypes.Cache
	if in.Cache != "" && r.get(r.namespacePath("caches", in.Cache), &existing) == nil {
		in.Routing = new(existing.RoutingName()) // the form has no routing, so that must not cause a conflict
	}
	if r.value("replication") != "" {
		in.ReplicationFactor = &factor
	}
	return outcome{message: "Created cache " + in.Cache + ".", next: link("caches", r.namespace(), in.Cache)},
		r.create(r.namespacePath("caches"), in, "cache "+in.Cache)
}

func (r *request) cacheDeletionPath() string {
	return r.namespacePath("caches", r.path("cache"), "delete")
}

// CacheDeletion returns the preview of the deletion of the page's cache.
func (v *view) CacheDeletion() preview {
	var out apitypes.ScopeDeletion
	return v.request.dryRun(v.request.cacheDeletionPath(), out.Request, &out, &out.Effect, &out.Request)
}

func deleteCache(r *request) (outcome, error) {
	var req apitypes.ScopeDeletionRequest
	if err := r.previewed(&req); err != nil {
		return outcome{}, err
	}
	next := link("caches") + "?ns=" + url.QueryEscape(r.namespace())
	return outcome{message: "Deleted cache " + r.path("cache") + ".", next: next},
		r.rest(http.MethodPost, r.cacheDeletionPath(), req, nil)
}

// cacheInfo describes the cache of a page.
type cacheInfo struct {
	apitypes.Cache
	MayWrite, MayManage bool
	Example             string // a command that adds a key
}

// Name returns the cache's name.
func (c cacheInfo) Name() string { return c.Cache.Cache }

// Link returns the cache's page.
func (c cacheInfo) Link() string { return link("caches", c.Namespace, c.Name()) }

func (c cacheInfo) shardOf(key string) uint32 {
	if c.Routing == apitypes.RoutingHashTag {
		return routing.HashTag([]byte(key), uint32(c.Shards))
	}
	return routing.Modulo([]byte(key), uint32(c.Shards))
}

func (r *request) describeCache() (c cacheInfo, err error) {
	err = r.get(r.namespacePath("caches", r.path("cache"))+"?visible=true", &c.Cache)
	c.MayWrite = r.grants().AllowedAnyCacheKey(auth.CacheWrite, r.tenant(), c.Namespace, c.Name())
	c.MayManage = r.grants().AllowedCache(auth.CacheManage, r.tenant(), c.Namespace, c.Name())
	c.Example = r.cacheCommand("cache", "put").arg("KEY").arg("VALUE").String()
	return c, err
}

func (r *request) cacheCommand(name ...string) command {
	return r.scoped(felixctl(name...).arg(r.path("cache")))
}

// cacheError names the permission a if err is a denial.
func (r *request) cacheError(err error, a auth.Action) error {
	return r.requiring(err, a, auth.CacheObject, r.namespace(), r.path("cache"))
}

func (r *request) cache() (*client.Cache, error) {
	c, err := r.native()
	if err != nil {
		return nil, err
	}
	return c.CacheIn(r.namespace(), r.path("cache")), nil
}
