package api

import (
	"net/http"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/metadata"
)

func quotaRoutes() []route {
	const tenant, namespace = "/v1/tenants/{tenant}/quota", "/v1/tenants/{tenant}/namespaces/{namespace}/quota"
	done := map[int]any{http.StatusNoContent: nil}
	return []route{
		{
			method: http.MethodGet, path: tenant, auth: authTenantOrOperator, perm: manageTenant,
			summary: "Get the limits and usage of a tenant and its namespaces", handle: listQuotas,
			responses: map[int]any{http.StatusOK: apitypes.Quotas{}},
		},
		{
			method: http.MethodPatch, path: tenant, auth: authOperator, perm: "tenant.manage on cluster:*",
			summary: "Change a tenant's limits (0 removes one)", handle: patchTenantQuota,
			request: apitypes.QuotaLimits{}, responses: done,
		},
		{
			method: http.MethodDelete, path: tenant, auth: authOperator, perm: "tenant.manage on cluster:*",
			summary: "Remove a tenant's limits", handle: deleteTenantQuota,
			responses: done,
		},
		{
			method: http.MethodPatch, path: namespace, auth: authTenantOrOperator, perm: manageTenant,
			summary: "Change a namespace's limits (0 removes one)", handle: patchNamespaceQuota,
			request: apitypes.QuotaLimits{}, responses: done, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodDelete, path: namespace, auth: authTenantOrOperator, perm: manageTenant,
			summary: "Remove a namespace's limits", handle: deleteNamespaceQuota,
			responses: done, extraErrors: []int{http.StatusNotFound},
		},
	}
}

func describeQuota(namespace string, q metadata.Quota, u metadata.Usage) apitypes.Quota {
	limit := func(n int64) *int64 {
		if n == 0 {
			return nil
		}
		return &n
	}
	return apitypes.Quota{Namespace: namespace, Usage: apitypes.QuotaUsage(u), Limits: apitypes.QuotaLimits{
		PublishBytes: limit(q.PublishBytes), PublishRecords: limit(q.PublishRecords),
		Subscriptions: limit(q.Subscriptions), CacheBytes: limit(q.CacheBytes), StorageBytes: limit(q.StorageBytes),
	}}
}

func listQuotas(c *call) (response, error) {
	if err := c.authorizeTenant(); err != nil {
		return response{}, err
	}
	tenant := c.params["tenant"]
	usage, partial := c.server.opts.Usage(c.ctx, tenant)
	items := []apitypes.Quota{describeQuota("", c.image.Tenant(tenant).Quota, usage[""])}
	for _, n := range c.image.Namespaces(tenant) {
		if n.Quota != (metadata.Quota{}) || usage[n.Name] != (metadata.Usage{}) {
			items = append(items, describeQuota(n.Name, n.Quota, usage[n.Name]))
		}
	}
	return ok(apitypes.Quotas{Items: items, Partial: partial}), nil
}

func patchTenantQuota(c *call) (response, error)     { return changeQuota(c, c.authorizeOperator) }
func deleteTenantQuota(c *call) (response, error)    { return changeQuota(c, c.authorizeOperator) }
func patchNamespaceQuota(c *call) (response, error)  { return changeQuota(c, c.authorizeTenant) }
func deleteNamespaceQuota(c *call) (response, error) { return changeQuota(c, c.authorizeTenant) }

// changeQuota patches or deletes a quota. authorize checks the enclosing scope, so that administrators cannot raise
// their own quota.
func changeQuota(c *call, authorize func() error) (response, error) {
	scope := metadata.Scope{Tenant: c.params["tenant"], Namespace: c.params["namespace"]}
	if err := authorize(); err != nil {
		return response{}, err
	}
	if c.route.method == http.MethodDelete {
		return c.execute(metadata.SetQuota{Scope: scope, Clear: true})
	}
	var l apitypes.QuotaLimits
	if err := c.readBody(&l); err != nil {
		return response{}, err
	}
	if l == (apitypes.QuotaLimits{}) {
		return response{}, badRequest("nothing to change: specify a limit, such as storage_bytes")
	}
	return c.execute(metadata.SetQuota{
		Scope: scope, PublishBytes: l.PublishBytes, PublishRecords: l.PublishRecords,
		Subscriptions: l.Subscriptions, CacheBytes: l.CacheBytes, StorageBytes: l.StorageBytes,
	})
}
