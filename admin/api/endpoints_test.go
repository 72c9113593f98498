package api

import (
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// endpoint describes how tests call a route, for both an existing and a missing resource.
type endpoint struct {
	exists, missing string // space-separated path parameters
	body            string // request body
	missingBody     string // replaces body for the missing resource, if set
	perm            string // the minimal permission that allows the request
	ok              int    // expected status for the existing resource
	absent          int    // expected status for the missing resource

	query    string // appended to the path
	alsoPerm string // required in addition to perm
}

const (
	permTenant     = "tenant.manage:tenant:acme"
	permNS         = "ns.manage:namespace:acme/ns"
	permN2         = "ns.manage:namespace:acme/n2"
	permStream     = "stream.manage:stream:acme/ns/s"
	permQueues     = "group.manage:stream:acme/ns/s"
	permCache      = "cache.manage:cache:acme/ns/c"
	permRBACView   = "rbac.view:stream:acme/ns/s"
	permPolicy     = "rbac.policy.manage:stream:acme/ns/s"
	permAssign     = "rbac.assignment.manage:stream:acme/ns/s"
	permOperator   = "tenant.manage:cluster:*"
	permNodeView   = "node.view:cluster:*"
	permNodeManage = "node.manage:cluster:*"
)

// publicRoutes lists the routes that need no Felix token, so that a new route cannot become public by omission.
var publicRoutes = []string{
	"GET /v1/system/live", "GET /v1/system/ready", "GET /v1/system/health", "GET /v1/openapi.json",
	"GET /v1/tenants/{tenant}/.well-known/jwks.json",
	"POST /v1/tenants/{tenant}/token/exchange", "POST /v1/tenants/{tenant}/token/refresh",
}

// endpoints has an entry for every authenticated route.
var endpoints = map[string]endpoint{
	"GET /v1/tenants/{tenant}/signing-keys":  {perm: permTenant, ok: 200},
	"POST /v1/tenants/{tenant}/signing-keys": {perm: permTenant, ok: 201},
	"POST /v1/tenants/{tenant}/signing-keys/{kid}/activate": {
		exists: "KEY", missing: "none", perm: permTenant, ok: 204, absent: 404,
	},
	"DELETE /v1/tenants/{tenant}/signing-keys/{kid}": {
		exists: "KEY", missing: "none", perm: permTenant, ok: 204, absent: 404,
	},

	"GET /v1/tenants/{tenant}/rbac/policies": {perm: permRBACView, ok: 200},
	"POST /v1/tenants/{tenant}/rbac/policies": {
		body: `{"subject":"role:r","object":"stream:acme/ns/s","action":"stream.publish"}`, perm: permPolicy, ok: 200,
		missingBody: `{"subject":"role:r","object":"stream:acme/ns/s","action":"stream.manage"}`, absent: 201,
	},
	"DELETE /v1/tenants/{tenant}/rbac/policies": {
		body: `{"subject":"role:r","object":"stream:acme/ns/s","action":"stream.publish"}`, perm: permPolicy, ok: 204,
		missingBody: `{"subject":"role:none","object":"stream:acme/ns/s","action":"stream.publish"}`, absent: 404,
	},
	"GET /v1/tenants/{tenant}/rbac/explain": {
		query: "?subject=p:u&permission=tenant.manage:tenant:acme", perm: "rbac.view:tenant:acme", ok: 200,
	},
	"GET /v1/tenants/{tenant}/rbac/groupings": {perm: permRBACView, ok: 200},
	"POST /v1/tenants/{tenant}/rbac/groupings": {
		body: `{"user":"p:u","role":"role:r"}`, perm: permAssign, ok: 200,
		missingBody: `{"user":"p:none","role":"role:r"}`, absent: 201,
	},
	"DELETE /v1/tenants/{tenant}/rbac/groupings": {
		body: `{"user":"p:u","role":"role:r"}`, perm: permAssign, ok: 204,
		missingBody: `{"user":"p:none","role":"role:r"}`, absent: 404,
	},

	"GET /v1/tenants/{tenant}/quota":    {perm: permTenant, ok: 200},
	"PATCH /v1/tenants/{tenant}/quota":  {body: `{"subscriptions":1}`, perm: permOperator, ok: 204},
	"DELETE /v1/tenants/{tenant}/quota": {perm: permOperator, ok: 204},
	"PATCH /v1/tenants/{tenant}/namespaces/{namespace}/quota": {
		exists: "ns", missing: "none", body: `{"subscriptions":1}`, perm: permTenant, ok: 204, absent: 404,
	},
	"DELETE /v1/tenants/{tenant}/namespaces/{namespace}/quota": {
		exists: "ns", missing: "none", perm: permTenant, ok: 204, absent: 404,
	},

	"GET /v1/tenants/{tenant}/users": {perm: permTenant, ok: 200},
	"POST /v1/tenants/{tenant}/users": {
		body: `{"name":"u"}`, missingBody: `{"name":"new"}`, perm: permTenant, ok: 409, absent: 201,
	},
	"GET /v1/tenants/{tenant}/users/{user}":          {exists: "u", missing: "x", perm: permTenant, ok: 200, absent: 404},
	"DELETE /v1/tenants/{tenant}/users/{user}":       {exists: "u", missing: "x", perm: permTenant, ok: 204, absent: 404},
	"POST /v1/tenants/{tenant}/users/{user}/secrets": {exists: "u", missing: "x", perm: permTenant, ok: 201, absent: 404},
	"GET /v1/tenants/{tenant}/users/{user}/schedules": {
		exists: "u", missing: "x", perm: permTenant, ok: 200, absent: 200,
	},
	"DELETE /v1/tenants/{tenant}/users/{user}/secrets/previous": {
		exists: "u", missing: "x", perm: permTenant, ok: 204, absent: 404,
	},
	"DELETE /v1/tenants/{tenant}/users/{user}/secrets/next": {
		exists: "u", missing: "x", perm: permTenant, ok: 204, absent: 404,
	},
	"POST /v1/tenants/{tenant}/refresh-tokens/revoke": {body: `{"principal_id":"p:x"}`, perm: permTenant, ok: 200},
	"GET /v1/tenants/{tenant}/idp-issuers":            {perm: permTenant, ok: 200},
	"POST /v1/tenants/{tenant}/idp-issuers": {
		body: `{"issuer":"https://new.example","audiences":["felix"]}`, perm: permTenant, ok: 201,
	},
	"DELETE /v1/tenants/{tenant}/idp-issuers/{issuer}": {
		exists: "https:%2F%2Fidp.example", missing: "x", perm: permOperator, ok: 204, absent: 404,
	},
	"GET /v1/backup/metadata": {perm: permOperator, alsoPerm: permNodeManage, ok: 200},
	"GET /v1/backup/probes":   {perm: permOperator, alsoPerm: permNodeManage, ok: 200},
	"GET /v1/backup/cut":      {perm: permOperator, alsoPerm: permNodeManage, ok: 200},
	"GET /v1/backup/logs/{topic}/{log}": {
		exists: "01000000-0000-0000-0000-000000000000 0", missing: "x 0", perm: permNodeManage, alsoPerm: permOperator,
		ok: 200, absent: 400,
	},

	"GET /v1/tenants": {perm: permOperator, ok: 200},
	"POST /v1/tenants": {
		body: `{"tenant_id":"other"}`, missingBody: `{"tenant_id":"new"}`, perm: permOperator, ok: 409, absent: 201,
	},
	"GET /v1/tenants/{tenant}":         {perm: permOperator, ok: 200},
	"DELETE /v1/tenants/{tenant}":      {perm: permOperator, ok: 204},
	"POST /v1/tenants/{tenant}/delete": {query: "?dry_run=true", body: `{}`, perm: permOperator, ok: 200},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/delete": {
		exists: "ns", missing: "n9", query: "?dry_run=true", body: `{}`, perm: permNS, ok: 200, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/caches/{cache}/delete": {
		exists: "ns c", missing: "ns x", query: "?dry_run=true", body: `{}`, perm: permCache, ok: 200, absent: 404,
	},

	"GET /v1/tenants/{tenant}/namespaces":  {perm: permNS, ok: 200},
	"POST /v1/tenants/{tenant}/namespaces": {body: `{"namespace":"n2"}`, perm: permN2, ok: 201},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}": {
		exists: "ns", missing: "n9", perm: permNS, ok: 200, absent: 404,
	},
	"DELETE /v1/tenants/{tenant}/namespaces/{namespace}": {
		exists: "ns", missing: "n9", perm: permNS, ok: 204, absent: 404,
	},

	"GET /v1/tenants/{tenant}/streams":      {ok: 200},
	"GET /v1/tenants/{tenant}/queue-groups": {ok: 200},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams": {
		exists: "ns", missing: "n2", perm: permStream, ok: 200, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/streams": {
		exists: "ns", missing: "n2", body: `{"stream":"s"}`, perm: permStream, ok: 200, absent: 404,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}": {
		exists: "ns s", missing: "ns x", perm: permStream, ok: 200, absent: 404,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/dead-letter-routes": {
		exists: "ns s", missing: "ns x", perm: permStream, ok: 200, absent: 404,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/queue-groups": {
		exists: "ns s", missing: "ns x", perm: permStream, ok: 200, absent: 404,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/queue-groups/{group}/dead-letters": {
		exists: "ns s g", missing: "ns x g", perm: permStream, ok: 200, absent: 404,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/queue-groups/{group}/settings": {
		exists: "ns s g", missing: "ns x g", perm: permQueues, ok: 200, absent: 404,
	},
	"PATCH /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/queue-groups/{group}/settings": {
		exists: "ns s g", missing: "ns x g", body: `{}`, perm: permQueues, ok: 200, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/topics": {
		exists: "ns", missing: "n2", body: `{"stream":"s"}`, perm: permStream, ok: 409, absent: 201,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/schema-rejections": {
		exists: "ns s", missing: "ns x", perm: permStream, ok: 200, absent: 404,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/tier": {
		exists: "ns s", missing: "ns x", perm: permStream, ok: 200, absent: 404,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/tier/check": {
		exists: "ns s", missing: "ns x", perm: permStream, ok: 409, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/tier/accept-loss": {
		exists: "ns s", missing: "ns x", body: `{"lost":{"start_offset":0,"end_offset":1}}`, perm: permStream, ok: 409, absent: 404,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/configs": {
		exists: "ns s", missing: "ns s2", perm: permStream, ok: 200, absent: 404,
	},
	"PATCH /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/configs": {
		exists: "ns s", missing: "ns x", body: `{"reset":["unknown"]}`, perm: permStream, ok: 400, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/partitions": { // s is a native stream
		exists: "ns s", missing: "ns x", body: `{"count":9}`, perm: permStream, ok: 400, absent: 404,
	},
	"PATCH /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}": {
		exists: "ns s", missing: "ns x", body: `{"delivery":"AtMostOnce"}`, perm: permStream, ok: 200, absent: 404,
	},
	"DELETE /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}": {
		exists: "ns s", missing: "ns x", perm: permStream, ok: 204, absent: 404,
	},

	"POST /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/trim": { // s is in memory
		exists: "ns s", missing: "ns x", body: `{}`, perm: permStream, ok: 409, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/delete": {
		exists: "ns s", missing: "ns x", query: "?dry_run=true", body: `{}`, perm: permStream, ok: 200, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/change": {
		exists: "ns s", missing: "ns x", body: `{"settings":{}}`, perm: permStream, ok: 200, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/seek-queue": {
		exists: "ns s", missing: "ns x", body: `{"group":"g"}`, perm: permQueues, ok: 400, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/delete-queue": {
		exists: "ns s", missing: "ns x", body: `{"group":"g"}`, perm: permQueues, ok: 400, absent: 404,
	},
	"POST /v1/tenants/{tenant}/reset-group":  {body: `{"group":""}`, perm: "kafka.read:kafka-group:acme/*", ok: 400},
	"POST /v1/tenants/{tenant}/delete-group": {body: `{"group":""}`, perm: "kafka.delete:kafka-group:acme/*", ok: 400},
	"POST /v1/topic-defaults/change":         {body: `{"configs":{}}`, perm: permNodeManage, ok: 200},

	"GET /v1/tenants/{tenant}/namespaces/{namespace}/caches": {
		exists: "ns", missing: "n2", perm: permCache, ok: 200, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/caches": {
		exists: "ns", missing: "n2", body: `{"cache":"c"}`, perm: permCache, ok: 200, absent: 404,
	},
	"GET /v1/tenants/{tenant}/namespaces/{namespace}/caches/{cache}": {
		exists: "ns c", missing: "ns x", perm: permCache, ok: 200, absent: 404,
	},
	"PATCH /v1/tenants/{tenant}/namespaces/{namespace}/caches/{cache}": {
		exists: "ns c", missing: "ns x", body: `{"display_name":"C"}`, perm: permCache, ok: 200, absent: 404,
	},
	"DELETE /v1/tenants/{tenant}/namespaces/{namespace}/caches/{cache}": {
		exists: "ns c", missing: "ns x", perm: permCache, ok: 204, absent: 404,
	},
	"POST /v1/tenants/{tenant}/namespaces/{namespace}/resources": {
		exists: "ns", missing: "n2", body: `{"streams":[{"stream":"s"}]}`, perm: permStream, ok: 200, absent: 404,
	},

	"GET /v1/usage": {perm: permNodeView, ok: 200},
	"GET /v1/nodes": {perm: permNodeView, ok: 200},
	"GET /v1/nodes/{node}": {
		exists: "node-1", missing: "none", perm: permNodeView, ok: 200, absent: 404,
	},
	"PUT /v1/system/advertised-listeners": {body: `{"listeners":"a:1"}`, perm: permNodeManage, ok: 409},

	"GET /v1/controllers":           {perm: permNodeView, ok: 200},
	"DELETE /v1/controllers/{node}": {exists: "node-1", missing: "none", perm: permNodeManage, ok: 404, absent: 404},
	"GET /v1/mirrors":               {perm: permNodeView, ok: 200},
	"POST /v1/mirrors": {
		body: `{"name":"n"}`, perm: permNodeManage, alsoPerm: permOperator, ok: 201,
	},
	"GET /v1/mirrors/{mirror}": {exists: "m", missing: "x", perm: permNodeView, ok: 200, absent: 404},
	"PATCH /v1/mirrors/{mirror}": {
		exists: "m", missing: "x", body: `{"tls":true}`,
		perm: permNodeManage, alsoPerm: permOperator, ok: 204, absent: 404,
	},
	"DELETE /v1/mirrors/{mirror}": {
		exists: "m", missing: "x", perm: permNodeManage, alsoPerm: permOperator, ok: 204, absent: 404,
	},
	"POST /v1/mirrors/{mirror}/promote": {
		exists: "m", missing: "x", body: `{}`, perm: permNodeManage, alsoPerm: permOperator, ok: 204, absent: 404,
	},
	"POST /v1/mirrors/{mirror}/failover": {
		exists: "m", missing: "x", body: `{}`, perm: permNodeManage, alsoPerm: permOperator, ok: 204, absent: 404,
	},
	"POST /v1/mirrors/{mirror}/pause": {
		exists: "m", missing: "x", perm: permNodeManage, alsoPerm: permOperator, ok: 204, absent: 404,
	},
	"POST /v1/mirrors/{mirror}/resume": {
		exists: "m", missing: "x", perm: permNodeManage, alsoPerm: permOperator, ok: 204, absent: 404,
	},
	"GET /v1/fleet/features": {perm: permNodeView, ok: 200},
	"POST /v1/mirrors/{mirror}/cancel-promotion": {
		exists: "m", missing: "x", perm: permNodeManage, alsoPerm: permOperator, ok: 204, absent: 404,
	},
	"POST /v1/fleet/features/{feature}/finalize": {
		exists: "majority_ack", missing: "g", perm: permNodeManage, ok: 200, absent: 404,
	},
	"DELETE /v1/nodes/{node}":      {exists: "node-1", missing: "node-9", perm: permNodeManage, ok: 409, absent: 404},
	"POST /v1/nodes/{node}/revoke": {exists: "node-9", perm: permNodeManage, ok: 204},
	"GET /v1/shard-assignments":    {perm: permNodeView, ok: 200},
	"GET /v1/shard-moves":          {perm: permNodeView, ok: 200},
	"POST /v1/shard-moves": {
		body: `{"tenant_id":"acme","namespace":"ns","stream":"s","shard":0,"destination":"node-1"}`,
		perm: permNodeManage, ok: 409,
		missingBody: `{"tenant_id":"acme","namespace":"ns","stream":"x","shard":0,"destination":"node-1"}`, absent: 404,
	},
	"DELETE /v1/shard-moves/{owner}/{namespace}/{stream}/{shard}": {
		exists: "acme ns s 0", missing: "acme ns s 1", perm: permNodeManage, ok: 409, absent: 404,
	},
	"POST /v1/nodes/{node}/drain": {exists: "node-1", missing: "node-9", perm: permNodeManage, ok: 409, absent: 404},
	"PATCH /v1/nodes/{node}": {
		exists: "node-1", missing: "node-9", body: `{"lifecycle":"live"}`, perm: permNodeManage, ok: 200, absent: 404,
	},
	"POST /v1/placement/rebalance":  {body: `{}`, perm: permNodeManage, ok: 200},
	"POST /v1/placement/throttle":   {body: `{}`, perm: permNodeManage, ok: 200},
	"GET /v1/placement/abandon":     {perm: permNodeView, ok: 200},
	"GET /v1/tier/takeover":         {perm: permNodeView, ok: 409},
	"POST /v1/tier/takeover":        {body: `{"claim":"x"}`, perm: permNodeManage, ok: 409},
	"GET /v1/placement/plan":        {perm: permNodeView, ok: 200},
	"GET /v1/placement/replication": {perm: permNodeView, ok: 200},
	"POST /v1/placement/pause":      {perm: permNodeManage, ok: 200},
	"POST /v1/placement/resume":     {perm: permNodeManage, ok: 200},
	"POST /v1/usage/release": {
		body: `{"tenant_id":"acme","user":"u"}`, perm: permNodeManage, ok: 200,
		missingBody: `{"tenant_id":"none","user":"u"}`, absent: 404,
	},
	"POST /v1/placement/abandon/{owner}/{namespace}/{stream}/{shard}": {
		exists: "acme ns s 0", missing: "acme ns s 1", perm: permNodeManage, ok: 409, absent: 404,
	},
}

// newPopulatedFixture returns a fixture with the resources that endpoints refers to, and the ID of a staged key.
func newPopulatedFixture(t *testing.T) (*fixture, string) {
	r := newFixture(t)
	populate(r)
	return r, stagedKey.ID
}

var stagedKey = metadata.KeyFromSeed([]byte(strings.Repeat("k", 32)))

// populate creates the resources that endpoints refers to.
func populate(r *fixture) {
	finalizeAllFeatures(r)
	r.propose(metadata.PutMirror{Mirror: metadata.Mirror{Name: "m", Tenant: acme, ClusterID: "source"}, Create: true})
	r.propose(metadata.CreateUser{User: metadata.User{Tenant: acme, Name: "u"}})
	r.propose(metadata.PutIssuer{Tenant: acme, Issuer: metadata.Issuer{URL: "https://idp.example", Audiences: []string{"a"}}})
	r.propose(metadata.PutSigningKey{Tenant: acme, Key: stagedKey})
	r.propose(metadata.CreateResources{
		Streams: []metadata.NewStream{{
			TopicRef: metadata.TopicRef{ID: ids.NewTopicID(), Tenant: acme, Namespace: "ns", Name: "s"}, Shards: 1,
			ReplicationFactor: 1,
		}},
		Caches: []metadata.NewCache{{
			TopicRef: metadata.TopicRef{ID: ids.NewTopicID(), Tenant: acme, Namespace: "ns", Name: "c"}, Shards: 1,
			ReplicationFactor: 1,
		}},
	})
	r.propose(metadata.PutPolicy{
		Policy: metadata.Policy{Tenant: acme, Subject: "role:r", Object: "stream:acme/ns/s", Action: "stream.publish"},
	})
	r.propose(metadata.PutGrouping{Grouping: metadata.Grouping{Tenant: acme, User: "p:u", Role: "role:r"}})
}

// expand returns the request path and body that address the existing or the missing resource.
func (e endpoint) expand(path, key string, missing bool) (string, string) {
	names, body := e.exists, e.body
	if missing {
		names = e.missing
		if e.missingBody != "" {
			body = e.missingBody
		}
	}
	path = strings.Replace(path, "{tenant}", acme, 1)
	for _, name := range strings.Fields(strings.ReplaceAll(names, "KEY", key)) {
		i, j := strings.IndexByte(path, '{'), strings.IndexByte(path, '}')
		path = path[:i] + name + path[j+1:]
	}
	return path, body
}

// tenantRoutes lists a valid request for each route that requires a token from the tenant in the path.
var tenantRoutes = []struct{ method, path, body string }{
	{http.MethodGet, "/signing-keys", ""},
	{http.MethodPost, "/signing-keys", ""},
	{http.MethodPost, "/signing-keys/k/activate", ""},
	{http.MethodDelete, "/signing-keys/k", ""},
	{http.MethodGet, "/namespaces", ""},
	{http.MethodPost, "/namespaces", `{"namespace":"n2"}`},
	{http.MethodGet, "/namespaces/ns", ""},
	{http.MethodDelete, "/namespaces/ns", ""},
	{http.MethodGet, "/namespaces/ns/streams", ""},
	{http.MethodPost, "/namespaces/ns/streams", `{"stream":"s"}`},
	{http.MethodGet, "/namespaces/ns/streams/s", ""},
	{http.MethodGet, "/namespaces/ns/streams/s/dead-letter-routes", ""},
	{http.MethodGet, "/namespaces/ns/streams/s/schema-rejections", ""},
	{http.MethodGet, "/namespaces/ns/streams/s/queue-groups/g/dead-letters", ""},
	{http.MethodGet, "/namespaces/ns/streams/s/queue-groups/g/settings", ""},
	{http.MethodPatch, "/namespaces/ns/streams/s/queue-groups/g/settings", `{}`},
	{http.MethodPost, "/namespaces/ns/topics", `{"stream":"t"}`},
	{http.MethodGet, "/namespaces/ns/streams/s/configs", ""},
	{http.MethodPost, "/namespaces/ns/streams/s/partitions", `{"count":9}`},
	{http.MethodGet, "/namespaces/ns/streams/s/tier", ""},
	{http.MethodPatch, "/namespaces/ns/streams/s", `{"delivery":"AtMostOnce"}`},
	{http.MethodDelete, "/namespaces/ns/streams/s", ""},
	{http.MethodPost, "/namespaces/ns/resources", `{"streams":[{"stream":"s"}]}`},
	{http.MethodGet, "/namespaces/ns/caches", ""},
	{http.MethodPost, "/namespaces/ns/caches", `{"cache":"s"}`},
	{http.MethodGet, "/namespaces/ns/caches/s", ""},
	{http.MethodPatch, "/namespaces/ns/caches/s", `{"display_name":"S"}`},
	{http.MethodDelete, "/namespaces/ns/caches/s", ""},
	{http.MethodGet, "/rbac/policies", ""},
	{http.MethodPost, "/rbac/policies", `{"subject":"role:r","object":"stream:acme/ns/s","action":"stream.publish"}`},
	{http.MethodDelete, "/rbac/policies", `{"subject":"role:r","object":"stream:acme/ns/s","action":"stream.publish"}`},
	{http.MethodGet, "/rbac/groupings", ""},
	{http.MethodPost, "/rbac/groupings", `{"user":"p:u","role":"role:r"}`},
	{http.MethodDelete, "/rbac/groupings", `{"user":"p:u","role":"role:r"}`},
}

// operatorRoutes lists a valid request for each route that requires a cluster permission.
var operatorRoutes = []struct{ method, path, body string }{
	{http.MethodGet, "/v1/tenants", ""},
	{http.MethodPost, "/v1/tenants", `{"tenant_id":"new"}`},
	{http.MethodGet, "/v1/tenants/acme", ""},
	{http.MethodDelete, "/v1/tenants/acme", ""},
	{http.MethodGet, "/v1/nodes", ""},
	{http.MethodGet, "/v1/nodes/node-1", ""},
	{http.MethodGet, "/v1/shard-assignments", ""},
	{http.MethodGet, "/v1/fleet/features", ""},
	{http.MethodPost, "/v1/fleet/features/f/finalize", ""},
	{http.MethodGet, "/v1/shard-moves", ""},
	{
		http.MethodPost, "/v1/shard-moves",
		`{"tenant_id":"acme","namespace":"ns","stream":"s","shard":0,"destination":"node-1"}`,
	},
	{http.MethodDelete, "/v1/shard-moves/acme/ns/s/0", ""},
	{http.MethodGet, "/v1/placement/plan", ""},
	{http.MethodGet, "/v1/placement/replication", ""},
	{http.MethodPost, "/v1/placement/pause", ""},
	{http.MethodPost, "/v1/placement/resume", ""},
	{http.MethodPost, "/v1/placement/abandon/acme/ns/s/0", ""},
}
