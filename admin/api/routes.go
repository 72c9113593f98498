package api

import (
	"net/http"
	"slices"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// Query parameters and schemas shared by several routes.
var (
	stringSchema = object{"type": "string"}
	boolSchema   = object{"type": "boolean"}
	kindSchema   = object{"type": "string", "enum": []any{kindStream, kindCache}}

	// paging has no spare capacity, so routes can safely append to it.
	paging = []parameter{
		{
			name: "limit", description: "Maximum number of items. Defaults to 1000.",
			schema: object{"type": "integer", "minimum": 1, "maximum": maxLimit},
		},
		{name: "cursor", description: "The next_cursor of the previous page.", schema: stringSchema},
	}[:2:2]
	nodeFilters = append(
		paging, parameter{
			name: "lifecycle", description: "Return only nodes in this state.",
			schema: object{"type": "string", "enum": lifecycles},
		},
		parameter{name: "region", description: "Return only nodes in this region.", schema: stringSchema},
		parameter{
			name: "label", description: "Return only nodes with this label, given as KEY=VALUE.",
			schema: stringSchema, repeated: true,
		},
	)
)

// apiRoutes is the route table of the API listener. It is set in init to avoid an initialization cycle: the OpenAPI
// handler reads the table.
var apiRoutes []route

func init() {
	apiRoutes = slices.Concat(newAPIRoutes(), userRoutes(), tokenRoutes(), issuerRoutes(),
		scalingRoutes(), queueRoutes(), quotaRoutes(), backupRoutes(), mirrorRoutes(), tierRoutes(), actionRoutes(),
		schemaValidationRoutes())
}

// allRoutes returns the routes of both listeners, including optional ones.
func allRoutes() []route {
	return slices.Concat(apiRoutes, bootstrapRoutes(BootstrapOptions{DevTokens: true}))
}

func newAPIRoutes() []route {
	return []route{
		{
			method: http.MethodGet, path: "/v1/openapi.json",
			summary: "Get this OpenAPI document", handle: openAPI,
			responses: map[int]any{http.StatusOK: map[string]any{}},
		},
		{
			method: http.MethodGet, path: "/v1/system/live",
			summary: "Check that the process is running", handle: live,
			responses: map[int]any{http.StatusOK: apitypes.Status{}},
		},
		{
			method: http.MethodGet, path: "/v1/system/ready",
			summary: "Check that this node can serve requests", handle: ready,
			responses: map[int]any{http.StatusOK: apitypes.Status{}}, extraErrors: []int{http.StatusServiceUnavailable},
		},
		{
			method: http.MethodGet, path: "/v1/system/health",
			summary: "Alias of /v1/system/ready", handle: (*call).health,
			responses: map[int]any{http.StatusOK: apitypes.Status{}}, extraErrors: []int{http.StatusServiceUnavailable},
		},

		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/.well-known/jwks.json",
			summary: "Get the public keys that verify a tenant's tokens", handle: keySet,
			responses: map[int]any{http.StatusOK: apitypes.KeySet{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/signing-keys",
			auth: authPathTenant, perm: "tenant.manage on the tenant",
			summary: "List the IDs of a tenant's signing keys", handle: listKeys,
			responses: map[int]any{http.StatusOK: apitypes.Keys{}},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/signing-keys",
			auth: authPathTenant, perm: "tenant.manage on the tenant",
			summary: "Stage a new key, which is published but does not sign tokens until activated", handle: stageKey,
			responses: map[int]any{http.StatusCreated: apitypes.Key{}}, extraErrors: []int{http.StatusConflict},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/signing-keys/{kid}/activate",
			auth: authPathTenant, perm: "tenant.manage on the tenant",
			summary: "Make a key the current signing key", handle: activateKey,
			responses: map[int]any{http.StatusNoContent: nil}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodDelete, path: "/v1/tenants/{tenant}/signing-keys/{kid}",
			auth: authPathTenant, perm: "tenant.manage on the tenant",
			summary: "Retire a key other than the current signing key", handle: retireKey,
			responses: map[int]any{http.StatusNoContent: nil}, extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},

		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/rbac/policies",
			auth: authPathTenant, perm: "rbac.view",
			summary: "List visible policies (a plain array unless limit or cursor is set)", handle: listPolicies,
			query: append(paging, parameter{
				name: "subject", description: "Return only policies for this subject.", schema: stringSchema,
			}),
			responses: map[int]any{http.StatusOK: oneOf{[]apitypes.Policy{}, apitypes.Page[apitypes.Policy]{}}},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/rbac/policies",
			auth: authPathTenant, perm: "rbac.policy.manage on the policy's object",
			summary: "Add a policy", handle: createPolicy,
			request:     apitypes.Policy{},
			responses:   map[int]any{http.StatusCreated: apitypes.Policy{}, http.StatusOK: apitypes.Policy{}},
			extraErrors: []int{http.StatusConflict},
		},
		{
			method: http.MethodDelete, path: "/v1/tenants/{tenant}/rbac/policies",
			auth: authPathTenant, perm: "rbac.policy.manage on the policy's object",
			summary: "Remove the policy given in the body", handle: deletePolicy,
			request: apitypes.Policy{}, responses: map[int]any{http.StatusNoContent: nil},
			extraErrors: []int{http.StatusNotFound},
		},
		explainRoute(),
		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/rbac/groupings",
			auth: authPathTenant, perm: "rbac.view",
			summary: "List visible role assignments (a plain array unless limit or cursor is set)",
			handle:  listGroupings,
			query: append(paging, parameter{
				name: "role", description: "Return only assignments of this role.", schema: stringSchema,
			}),
			responses: map[int]any{http.StatusOK: oneOf{[]apitypes.Grouping{}, apitypes.Page[apitypes.Grouping]{}}},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/rbac/groupings",
			auth: authPathTenant, perm: "rbac.assignment.manage on the objects of all of the role's policies",
			summary: "Assign a role to a user", handle: createGrouping,
			request:     apitypes.Grouping{},
			responses:   map[int]any{http.StatusCreated: apitypes.Grouping{}, http.StatusOK: apitypes.Grouping{}},
			extraErrors: []int{http.StatusConflict},
		},
		{
			method: http.MethodDelete, path: "/v1/tenants/{tenant}/rbac/groupings",
			auth: authPathTenant, perm: "rbac.assignment.manage on the objects of all of the role's policies",
			summary: "Remove the role assignment given in the body", handle: deleteGrouping,
			request: apitypes.Grouping{}, responses: map[int]any{http.StatusNoContent: nil},
			extraErrors: []int{http.StatusNotFound},
		},

		{
			method: http.MethodGet, path: "/v1/tenants",
			auth: authAnyTenant, perm: "tenant.manage on cluster:*",
			summary: "List tenants", handle: listTenants,
			query: paging, responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.Tenant]{}},
		},
		{
			method: http.MethodPost, path: "/v1/tenants",
			auth: authAnyTenant, perm: "tenant.manage on cluster:*",
			summary: "Create a tenant and its first signing key", handle: createTenant,
			request: apitypes.TenantRequest{}, responses: map[int]any{http.StatusCreated: apitypes.Tenant{}},
			extraErrors: []int{http.StatusConflict},
		},
		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}",
			auth: authOperator, perm: "tenant.manage on cluster:*",
			summary: "Get a tenant", handle: getTenant,
			responses: map[int]any{http.StatusOK: apitypes.Tenant{}},
		},
		{
			method: http.MethodDelete, path: "/v1/tenants/{tenant}",
			auth: authOperator, perm: "tenant.manage on cluster:*",
			summary: "Delete a tenant and all of its resources", handle: deleteTenant,
			responses: map[int]any{http.StatusNoContent: nil}, extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},

		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/namespaces",
			auth: authPathTenant, perm: "ns.manage",
			summary: "List the namespaces that the caller may manage", handle: listNamespaces,
			query:     append(paging, visibleParameter),
			responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.Namespace]{}},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/namespaces",
			auth: authPathTenant, perm: "ns.manage on the namespace",
			summary: "Create a namespace", handle: createNamespace,
			request: apitypes.NamespaceRequest{}, responses: map[int]any{http.StatusCreated: apitypes.Namespace{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/namespaces/{namespace}",
			auth: authPathTenant, perm: "ns.manage on the namespace",
			summary: "Get a namespace", handle: getNamespace,
			responses: map[int]any{http.StatusOK: apitypes.Namespace{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodDelete, path: "/v1/tenants/{tenant}/namespaces/{namespace}",
			auth: authPathTenant, perm: "ns.manage on the namespace",
			summary: "Delete a namespace and all of its resources", handle: deleteNamespace,
			responses: map[int]any{http.StatusNoContent: nil}, extraErrors: []int{http.StatusNotFound},
		},

		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/streams",
			auth: authPathTenant, perm: noPermission,
			summary: "List the streams in all namespaces that the caller may use or manage", handle: listTenantStreams,
			query: append(paging, searchParameter), responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.Stream]{}},
		},
		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/namespaces/{namespace}/streams",
			auth: authPathTenant, perm: "stream.manage",
			summary: "List the streams that the caller may manage", handle: listStreams,
			query:     append(paging, visibleParameter, searchParameter),
			responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.Stream]{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/namespaces/{namespace}/streams",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Create a stream (200 if an identical stream exists)", handle: createStream,
			request:     apitypes.StreamRequest{},
			responses:   map[int]any{http.StatusCreated: apitypes.Stream{}, http.StatusOK: apitypes.Stream{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Get a stream", handle: getStream,
			query: []parameter{visibleParameter}, responses: map[int]any{http.StatusOK: apitypes.Stream{}},
			extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/namespaces/{namespace}/topics",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Create a stream as a Kafka client would, with its namespace", handle: createTopic,
			request: apitypes.TopicRequest{}, responses: map[int]any{http.StatusCreated: apitypes.Stream{}},
			extraErrors: []int{http.StatusConflict},
		},
		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/configs",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Get a stream's Kafka topic configs", handle: getTopicConfigs,
			responses: map[int]any{http.StatusOK: apitypes.TopicConfigs{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodPatch, path: "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/configs",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Set or reset a stream's Kafka topic configs", handle: patchTopicConfigs,
			request: apitypes.TopicConfigsPatch{}, responses: map[int]any{http.StatusOK: apitypes.TopicConfigs{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}/partitions",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Add partitions to a topic", handle: addPartitions,
			request: apitypes.PartitionsRequest{}, responses: map[int]any{http.StatusOK: apitypes.Stream{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodPatch, path: "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Update a stream's retention, consistency, delivery or replication factor", handle: patchStream,
			request: apitypes.StreamPatch{}, responses: map[int]any{http.StatusOK: apitypes.Stream{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodDelete, path: "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "Delete a stream and its records", handle: deleteStream,
			responses: map[int]any{http.StatusNoContent: nil}, extraErrors: []int{http.StatusNotFound},
		},

		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/namespaces/{namespace}/caches",
			auth: authPathTenant, perm: "cache.manage",
			summary: "List the caches that the caller may manage", handle: listCaches,
			query:     append(paging, visibleParameter, searchParameter),
			responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.Cache]{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/namespaces/{namespace}/caches",
			auth: authPathTenant, perm: "cache.manage on the cache",
			summary: "Create a cache (200 if an identical cache exists)", handle: createCache,
			request:     apitypes.CacheRequest{},
			responses:   map[int]any{http.StatusCreated: apitypes.Cache{}, http.StatusOK: apitypes.Cache{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodGet, path: "/v1/tenants/{tenant}/namespaces/{namespace}/caches/{cache}",
			auth: authPathTenant, perm: "cache.manage on the cache",
			summary: "Get a cache", handle: getCache,
			query: []parameter{visibleParameter}, responses: map[int]any{http.StatusOK: apitypes.Cache{}},
			extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodPatch, path: "/v1/tenants/{tenant}/namespaces/{namespace}/caches/{cache}",
			auth: authPathTenant, perm: "cache.manage on the cache",
			summary: "Update a cache's display name, consistency or replication factor", handle: patchCache,
			request: apitypes.CachePatch{}, responses: map[int]any{http.StatusOK: apitypes.Cache{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodDelete, path: "/v1/tenants/{tenant}/namespaces/{namespace}/caches/{cache}",
			auth: authPathTenant, perm: "cache.manage on the cache",
			summary: "Delete a cache", handle: deleteCache,
			responses: map[int]any{http.StatusNoContent: nil}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodPost, path: "/v1/tenants/{tenant}/namespaces/{namespace}/resources",
			auth: authPathTenant, perm: "stream.manage or cache.manage on each item",
			summary:     "Create up to 256 streams and caches atomically (200 if all already exist)",
			handle:      createResources,
			request:     apitypes.ResourcesRequest{},
			responses:   map[int]any{http.StatusCreated: apitypes.Resources{}, http.StatusOK: apitypes.Resources{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},

		{
			method: http.MethodGet, path: "/v1/nodes",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "List nodes", handle: listNodes,
			query: nodeFilters, responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.PlacedNode]{}},
		},
		{
			method: http.MethodGet, path: "/v1/nodes/{node}",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "Get a node", handle: getNode,
			responses: map[int]any{http.StatusOK: apitypes.PlacedNode{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodPut, path: "/v1/system/advertised-listeners",
			auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Change the Kafka addresses that a development container advertises", handle: advertiseListeners,
			request: apitypes.AdvertisedListeners{}, responses: map[int]any{http.StatusNoContent: nil},
			extraErrors: []int{http.StatusConflict},
		},
		{
			method: http.MethodGet, path: "/v1/controllers",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "List the members of the metadata log", handle: listControllers,
			responses: map[int]any{http.StatusOK: apitypes.Controllers{}},
		},
		{
			method: http.MethodDelete, path: "/v1/controllers/{node}",
			auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Remove a stopped member of the metadata log", handle: removeController,
			responses: map[int]any{http.StatusNoContent: nil}, extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodGet, path: "/v1/fleet/features",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "List supported and finalized features", handle: getFeatures,
			responses: map[int]any{http.StatusOK: apitypes.Features{}},
		},
		{
			method: http.MethodPost, path: "/v1/fleet/features/{feature}/finalize",
			auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Finalize a feature or metadata version", handle: finalizeFeature,
			responses: map[int]any{http.StatusOK: apitypes.Finalized{}},
			query: []parameter{{
				name: "dry_run", description: "Validate the request without applying it.", schema: boolSchema,
			}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},

		{
			method: http.MethodGet, path: "/v1/shard-assignments",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "List the leader and replicas of each shard", handle: listAssignments,
			query: append(paging, parameter{
				name: "leader", description: "Return only shards led by this node.", schema: stringSchema,
			}, parameter{
				name: "internal", description: "Include the consumer group topic.", schema: boolSchema,
			}),
			responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.Assignment]{}},
		},
		{
			method: http.MethodGet, path: "/v1/shard-moves",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "List the shard moves in progress", handle: listMoves,
			responses: map[int]any{http.StatusOK: apitypes.Moves{}},
		},
		{
			method: http.MethodPost, path: "/v1/shard-moves",
			auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Move a shard to another node", handle: startMove,
			responses: map[int]any{http.StatusOK: apitypes.MoveResult{}}, request: apitypes.MoveRequest{},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict, http.StatusServiceUnavailable},
		},
		{
			method: http.MethodDelete, path: "/v1/shard-moves/{owner}/{namespace}/{stream}/{shard}",
			auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Cancel a shard move and restore the original replicas", handle: cancelMove,
			responses: map[int]any{http.StatusOK: apitypes.MoveResult{}},
			query: []parameter{{
				name: "kind", description: "Whether the shard belongs to a stream (the default) or a cache.",
				schema: kindSchema,
			}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodGet, path: "/v1/placement/plan",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "List shards with a pending placement action", handle: getPlan,
			query: paging, responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.PlanEntry]{}},
		},
		{
			method: http.MethodGet, path: "/v1/placement/replication",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "List the replication status of each shard", handle: getReplication,
			query: append(paging, parameter{
				name: "under_replicated", description: "Return only under-replicated and offline shards.", schema: boolSchema,
			}, parameter{name: "summary", description: "Also count the shards of the whole cluster.", schema: boolSchema}),
			responses: map[int]any{http.StatusOK: apitypes.ReplicationPage{}},
		},
		{
			method: http.MethodGet, path: "/v1/usage",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "List the tenants and users that hold the most of each node's resources", handle: listAccounts,
			query:     []parameter{{name: "tenant_id", description: "Return only this tenant.", schema: stringSchema}},
			responses: map[int]any{http.StatusOK: apitypes.Accounts{}},
		},
		{
			method: http.MethodPost, path: "/v1/usage/release",
			auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Delete an account's groups and transactional IDs", handle: releaseAccount,
			request:   apitypes.Release{},
			query:     []parameter{{name: "dry_run", description: "Only list the objects.", schema: boolSchema}},
			responses: map[int]any{http.StatusOK: apitypes.Released{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodPost, path: "/v1/placement/pause",
			auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Pause automatic shard placement", handle: pausePlacement,
			responses: map[int]any{http.StatusOK: apitypes.Paused{}},
		},
		{
			method: http.MethodPost, path: "/v1/placement/resume",
			auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Resume automatic shard placement", handle: resumePlacement,
			responses: map[int]any{http.StatusOK: apitypes.Paused{}},
		},
		{
			method: http.MethodGet, path: "/v1/placement/abandon",
			auth: authAnyTenant, perm: "node.view on cluster:*",
			summary: "List the shards that can be abandoned, and what each would lose", handle: previewAbandon,
			query: paging, responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.Abandonment]{}},
		},
		{
			method: http.MethodPost, path: "/v1/placement/abandon/{owner}/{namespace}/{stream}/{shard}",
			auth: authAnyTenant, perm: "node.manage on cluster:*",
			summary: "Bring an offline shard back, losing the records of its unavailable replicas", handle: abandonShard,
			responses: map[int]any{http.StatusOK: apitypes.Assignment{}},
			query: []parameter{{
				name: "kind", description: "Whether the shard belongs to a stream (the default) or a cache.",
				schema: kindSchema,
			}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict, http.StatusServiceUnavailable},
		},
	}
}

// bootstrapPrefix is the path prefix of all bootstrap routes.
const bootstrapPrefix = "/internal/bootstrap/"

// bootstrapRoutes returns the route table of the bootstrap listener.
func bootstrapRoutes(o BootstrapOptions) []route {
	routes := []route{{
		method: http.MethodPost, path: bootstrapPrefix + "tenants/{tenant}/initialize",
		summary: "Initialize a tenant with its first signing key and administrators", handle: initializeTenant,
		request:     apitypes.InitializeRequest{},
		responses:   map[int]any{http.StatusOK: apitypes.Initialized{}},
		extraErrors: []int{http.StatusUnauthorized, http.StatusNotFound, http.StatusConflict},
	}}
	if o.DevTokens {
		routes = append(routes, route{
			method: http.MethodPost, path: bootstrapPrefix + "tenants/{tenant}/dev-token",
			summary: "Issue a development token", handle: devToken,
			request: apitypes.DevTokenRequest{}, responses: map[int]any{http.StatusOK: apitypes.Token{}},
			extraErrors: []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound},
		})
	}
	return routes
}
