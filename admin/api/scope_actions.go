package api

import (
	"slices"

	"github.com/felixlog/felix/admin/action"
	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

func deleteCache(c *call) (response, error)     { return deleteUnseen(c, removeCache) }
func deleteNamespace(c *call) (response, error) { return deleteUnseen(c, removeNamespace) }
func deleteTenant(c *call) (response, error)    { return deleteUnseen(c, removeTenant) }

// deleteUnseen serves a DELETE request, which accepts any loss.
func deleteUnseen(
	c *call, remove func(*call, *apitypes.ScopeDeletionRequest) (apitypes.ScopeDeletion, error),
) (response, error) {
	_, err := remove(c, new(apitypes.ScopeDeletionRequest))
	return noContent(), err
}

func removeCache(c *call, req *apitypes.ScopeDeletionRequest) (out apitypes.ScopeDeletion, _ error) {
	k, err := c.cache()
	if err != nil {
		return out, err
	}
	return c.planner().DeleteScope(&action.Scope{
		Name: "cache " + k.Name, IsCache: true, Caches: []*metadata.Cache{k},
		// Delete by ID, in case the cache is concurrently re-created under the same name.
		Delete: metadata.DeleteCache{Tenant: k.Tenant, Namespace: k.Namespace, Name: k.Name, ID: k.ID},
	}, req)
}

func removeNamespace(c *call, req *apitypes.ScopeDeletionRequest) (out apitypes.ScopeDeletion, _ error) {
	tenant, namespace := c.params["tenant"], c.params["namespace"]
	if err := c.authorizeNamespace(namespace); err != nil {
		return out, err
	}
	// The quota is deleted too, and the namespace's manager could then create it again without one.
	n := c.image.Namespace(tenant, namespace)
	hasQuota := n != nil && n.Quota != (metadata.Quota{})
	if hasQuota && !c.identity.Grants.AllowedTenant(auth.TenantManage, n.Tenant) {
		return out, c.forbid(auth.TenantManage, "tenant:"+n.Tenant+", because the namespace has a quota")
	}
	for t := range streamsAfter(c.image, tenant, namespace, page{}) { // they are deleted too
		if c.identity.Grants.DeniedTopic(auth.KafkaDelete, namespace, t.Name) {
			return out, c.forbid(auth.KafkaDelete, "every stream in the namespace, which an ACL denies")
		}
	}
	s := &action.Scope{Name: "namespace " + namespace, Delete: metadata.DeleteNamespace{Tenant: tenant, Name: namespace}}
	c.addContents(s, namespace)
	return c.planner().DeleteScope(s, req)
}

func removeTenant(c *call, req *apitypes.ScopeDeletionRequest) (out apitypes.ScopeDeletion, _ error) {
	tenant := c.params["tenant"]
	if err := c.authorizeOperator(); err != nil {
		return out, err
	}
	if o := c.identity.Origin; c.identity.Tenant == tenant && o != nil && o.Credential+o.Issuer != "" {
		return out, lockout("delete the tenant as an operator of another tenant")
	}
	s := &action.Scope{
		Name: "tenant " + tenant, Delete: metadata.DeleteTenant{Name: tenant},
	}
	for _, n := range c.image.Namespaces(tenant) {
		c.addContents(s, n.Name)
	}
	return c.planner().DeleteScope(s, req)
}

// addContents adds the streams and caches of a namespace in the path's tenant to s.
func (c *call) addContents(s *action.Scope, namespace string) {
	tenant := c.params["tenant"]
	s.Topics = slices.AppendSeq(s.Topics, filter(streamsAfter(c.image, tenant, namespace, page{}), isUserStream))
	s.Caches = slices.AppendSeq(s.Caches, c.image.CachesIn(metadata.Scope{Tenant: tenant, Namespace: namespace}))
}
