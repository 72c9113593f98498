package api

import (
	"slices"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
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
func newPermissionFilter(req *apitypes.TokenRequest) (permissionFilter, error) {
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
					r.Intersect(p.Object, add)
				}
			}
		case n.byAction && !slices.Contains(n.actions, r.Action):
		case n.byResource:
			for _, o := range n.resources {
				r.Intersect(o, add)
			}
		default:
			add(r)
		}
	}
	return out
}
