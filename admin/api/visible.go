package api

import (
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
)

var (
	visibleParameter = parameter{
		name: "visible", schema: object{"type": "boolean"},
		description: "Also return resources that the caller may use but not manage.",
	}
	searchParameter = parameter{
		name: "search", description: "Return only resources whose name contains this text.", schema: stringSchema,
	}
)

// parseSelection authorizes a list of streams or caches, and returns a function that selects its items.
func (c *call) parseSelection(
	manage, read auth.Action, kind string, mayUse func(name string) bool,
) (selects func(name string, mayManage bool) bool, err error) {
	namespace := c.params["namespace"]
	visible, err := c.boolQuery("visible")
	if err == nil && (!visible || !c.mayUseNamespace(namespace)) {
		required := manage
		if visible {
			required = read // the least that would be enough; the caller has nothing in the namespace
		}
		err = c.authorizeAny(required, "at least one "+kind+" in namespace "+truncate(namespace),
			func(o auth.Object) bool { return o.Namespace == auth.Any || o.Namespace == namespace })
	}
	if err != nil {
		return nil, err
	}
	search, err := c.query("search")
	return func(name string, mayManage bool) bool {
		return strings.Contains(name, search) && (mayManage || visible && mayUse(name))
	}, err
}

// mayUseNamespace reports whether the caller has a permission on something in the namespace.
func (c *call) mayUseNamespace(namespace string) bool {
	return slices.ContainsFunc(c.identity.Grants.Permissions(), func(p auth.Permission) bool {
		administersRules := p.Action == auth.RBACView || p.Action == auth.RBACPolicyManage ||
			p.Action == auth.RBACAssignmentManage
		return !administersRules && p.Object.Tenant == c.params["tenant"] &&
			(p.Object.Namespace == auth.Any || p.Object.Namespace == namespace)
	})
}

// mayUseStream reports whether the caller may read or write a stream.
func (c *call) mayUseStream(namespace, name string) bool {
	allowed := func(a auth.Action) bool {
		return c.identity.Grants.Allowed(a, c.params["tenant"], namespace, name)
	}
	return (allowed(auth.StreamSubscribe) || allowed(auth.StreamPublish)) &&
		!c.identity.Grants.DeniedTopic(auth.KafkaDescribe, namespace, name)
}

// mayUseCache reports whether the caller may read or write a key of a cache in the namespace of the path.
func (c *call) mayUseCache(name string) bool {
	allowed := func(a auth.Action) bool {
		return c.identity.Grants.AllowedAnyCacheKey(a, c.params["tenant"], c.params["namespace"], name)
	}
	return allowed(auth.CacheRead) || allowed(auth.CacheWrite)
}
