package api

import (
	"slices"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller/api/apitypes"
)

// permissionFilter restricts the permissions of a requested token. It never adds a permission.
type permissionFilter struct {
	actions     []auth.Action // actions to keep, if byAction
	byAction    bool
	resources   []auth.Object // objects to restrict permissions to, if byResource
	byResource  bool
	permissions []auth.Permission // action-object pairs to keep, if byPair
	byPair      bool
}

// newPermissionFilter builds a filter from a token request. Unknown actions and invalid objects match nothing.
func newPermissionFilter(req *apitypes.DevTokenRequest) (permissionFilter, error) {
	var n permissionFilter
	byAction, byResource, byPair := req.Requested != nil, req.Resources != nil, req.Permissions != nil
	if byPair && (!byAction || len(req.Requested) > 0 || byResource) {
		return n, badRequest(`permissions requires "requested": [] and cannot be combined with resources`)
	}
	n.byPair, n.byResource, n.byAction = byPair, byResource, byAction && !byPair
	for _, s := range req.Requested {
		if a, err := auth.ParseAction(s); err == nil {
			n.actions = append(n.actions, a)
		}
	}
	for _, s := range req.Resources {
		if o, err := auth.ParseObject(s); err == nil {
			n.resources = append(n.resources, o)
		}
	}
	for _, s := range req.Permissions {
		if p, err := auth.ParsePermission(s); err == nil {
			n.permissions = append(n.permissions, p)
		}
	}
	return n, nil
}

// apply returns the part of perms that passes the filter. perms must already be expanded with auth.Expand.
func (n *permissionFilter) apply(perms []auth.Permission) []auth.Permission {
	var out []auth.Permission
	seen := map[auth.Permission]bool{}
	add := func(p auth.Permission) {
		if !seen[p] {
			seen[p] = true
			out = append(out, p)
		}
	}
	for _, r := range perms {
		switch {
		case n.byPair:
			for _, p := range n.permissions {
				if p.Action == r.Action {
					intersect(r, p.Object, add)
				}
			}
		case n.byAction && !slices.Contains(n.actions, r.Action):
		case n.byResource:
			for _, o := range n.resources {
				intersect(r, o, add)
			}
		default:
			add(r)
		}
	}
	return out
}

// intersect calls add with the part of permission r that applies to object o, if there is any. For example,
// stream:T/*/* intersected with namespace:T/N is stream:T/N/*.
func intersect(r auth.Permission, o auth.Object, add func(auth.Permission)) {
	switch {
	case contains(o, r.Object):
		add(r)
	case contains(r.Object, o) && r.Object.Kind == o.Kind:
		add(auth.Permission{Action: r.Action, Object: o})
	case contains(r.Object, o):
		// o is a nested object of a different kind. The action may still apply, as cache.read does to a key.
		if p, err := auth.ParsePermission(r.Action.String() + ":" + o.String()); err == nil {
			add(p)
		}
	case o.Kind == auth.NamespaceObject && r.Object.Tenant == o.Tenant && r.Object.Namespace == auth.Any &&
		(r.Object.Kind == auth.StreamObject || r.Object.Kind == auth.CacheObject):
		inside := r.Object
		inside.Namespace = o.Namespace
		add(auth.Permission{Action: r.Action, Object: inside})
	}
}

// contains reports whether object a includes all of object b. Tenants contain namespaces, namespaces contain streams
// and caches, streams contain groups, and caches contain keys. Cluster and node objects contain only themselves.
func contains(a, b auth.Object) bool {
	if a == b {
		return true
	}
	if a.Kind == auth.ClusterObject || a.Kind == auth.NodeObject || a.Tenant != b.Tenant ||
		b.Kind == auth.ClusterObject || b.Kind == auth.NodeObject {
		return false
	}
	namespace := a.Namespace == auth.Any || a.Namespace == b.Namespace
	name := namespace && (a.Namespace == auth.Any || a.Name == auth.Any || a.Name == b.Name)
	switch a.Kind {
	case auth.TenantObject:
		return true
	case auth.NamespaceObject:
		return namespace && b.Kind != auth.TenantObject
	case auth.StreamObject:
		return name && (b.Kind == auth.StreamObject || b.Kind == auth.GroupObject)
	case auth.CacheObject:
		return name && (b.Kind == auth.CacheObject || b.Kind == auth.KeyObject)
	case auth.GroupObject:
		return b.Kind == auth.GroupObject && name && (a.Leaf == auth.Any || a.Leaf == b.Leaf)
	case auth.KeyObject:
		return b.Kind == auth.KeyObject && name && a.Prefix && len(b.Leaf) >= len(a.Leaf) &&
			b.Leaf[:len(a.Leaf)] == a.Leaf
	default:
		return false
	}
}
