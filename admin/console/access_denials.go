package console

import (
	"cmp"
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
)

// maxShownDenials limits the denials that are listed for one permission.
const maxShownDenials = 10

// override describes the denials that take precedence over a permission.
type override struct {
	Denials []string
	Omitted int  // further denials
	Wholly  bool // nothing remains of the permission
}

func newOverride(p auth.Permission, rules []auth.Rule) override {
	denials, wholly := p.OverriddenBy(rules)
	o := override{Wholly: wholly, Omitted: max(0, len(denials)-maxShownDenials)}
	for _, d := range denials[:len(denials)-o.Omitted] {
		o.Denials = append(o.Denials, d.ActionText()+" on "+d.Object.String())
	}
	return o
}

// permissionRow is a row of the page of a user or role.
type permissionRow struct {
	effectivePermission
	Override override
}

// withOverrides adds to each grant in list the denials in list that override it.
func withOverrides(list []effectivePermission) (rows []permissionRow) {
	var denials []auth.Rule
	for _, p := range list {
		if r, err := auth.ParseRule(p.Action, p.Object); err == nil && r.Deny {
			denials = append(denials, r)
		}
	}
	for _, p := range list {
		row := permissionRow{effectivePermission: p}
		if r, err := auth.ParseRule(p.Action, p.Object); err == nil && !r.Deny {
			row.Override = newOverride(r.Permission, denials)
		}
		rows = append(rows, row)
	}
	return rows
}

type ownPermissions struct {
	Principal, Note string
	Objects         map[string]ownActions
}

// ownActions lists what the user may do with one object.
type ownActions struct {
	Allowed    []string            // at least in part
	Overridden map[string]override // by action
}

// loadOwnPermissions lists only the denials that override a permission, because the user may be unable to view rules.
func loadOwnPermissions(r *request) (any, error) {
	granted := slices.Clone(r.grants().Permissions())
	var denials []auth.Rule
	seen := map[auth.Rule]bool{}
	for _, p := range granted {
		seen[auth.Rule{Permission: p}] = true
	}
	for _, acl := range r.grants().ACLs() {
		switch {
		case seen[acl]:
		case acl.Deny:
			denials = append(denials, acl)
		default:
			granted = append(granted, acl.Permission)
		}
		seen[acl] = true
	}
	slices.SortFunc(denials, func(a, b auth.Rule) int {
		return cmp.Or(strings.Compare(a.Object.Leaf, b.Object.Leaf), cmp.Compare(a.Action, b.Action))
	})
	own := ownPermissions{r.session.principal, sentence(r.grants().Note()), map[string]ownActions{}}
	for _, p := range granted {
		actions, ok := own.Objects[p.Object.String()]
		if !ok {
			actions.Overridden = map[string]override{}
		}
		o := newOverride(p, denials)
		if !o.Wholly {
			actions.Allowed = append(actions.Allowed, p.Action.String())
		}
		if len(o.Denials) > 0 {
			actions.Overridden[p.Action.String()] = o
		}
		own.Objects[p.Object.String()] = actions
	}
	return own, nil
}
