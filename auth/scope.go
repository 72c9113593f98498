package auth

import "slices"

// Intersect calls add with the part of permission p that applies to object o, if there is any. For example,
// stream:T/*/* intersected with namespace:T/N is stream:T/N/*.
func (p Permission) Intersect(o Object, add func(Permission)) {
	switch {
	case o.Contains(p.Object):
		add(p)
	case p.Object.Contains(o) && p.Object.Kind == o.Kind:
		add(Permission{Action: p.Action, Object: o})
	case p.Object.Contains(o):
		// o is a nested object of a different kind. The action may still apply, as cache.read does to a key.
		if nested, err := ParsePermission(p.Action.String() + ":" + o.String()); err == nil {
			add(nested)
		}
	case o.Kind == NamespaceObject && p.Object.Tenant == o.Tenant && p.Object.Namespace == Any &&
		(p.Object.Kind == StreamObject || p.Object.Kind == CacheObject):
		inside := p.Object
		inside.Namespace = o.Namespace
		add(Permission{Action: p.Action, Object: inside})
	}
}

// Contains reports whether object o includes all of object b. Tenants contain namespaces, namespaces contain streams
// and caches, streams contain groups, and caches contain keys. Cluster and node objects contain only themselves.
func (o Object) Contains(b Object) bool {
	if o == b {
		return true
	}
	if o.Kind == ClusterObject || o.Kind == NodeObject || o.Tenant != b.Tenant ||
		b.Kind == ClusterObject || b.Kind == NodeObject {
		return false
	}
	namespace := o.Namespace == Any || o.Namespace == b.Namespace
	name := namespace && (o.Namespace == Any || o.Name == Any || o.Name == b.Name)
	switch o.Kind {
	case TenantObject:
		return true
	case NamespaceObject:
		// The wildcard also matches objects that have no namespace. It contains those that Kafka's producers and
		// consumers use, so that a token for all namespaces works for them. It must not contain the others: a manager
		// of the namespaces' rules could then grant itself Alter on the Kafka cluster, which is the whole tenant.
		usedByClients := b.Kind == KafkaTopicObject || b.Kind == KafkaGroupObject || b.Kind == KafkaTxnObject
		return namespace && (b.Namespace != "" || usedByClients)
	case StreamObject:
		return name && (b.Kind == StreamObject || b.Kind == GroupObject)
	case CacheObject:
		return name && (b.Kind == CacheObject || b.Kind == KeyObject)
	case GroupObject:
		return b.Kind == GroupObject && name && (o.Leaf == Any || o.Leaf == b.Leaf)
	case KafkaTopicObject, KafkaGroupObject, KafkaTxnObject, KafkaClusterObject, KafkaTokenObject, KafkaUserObject,
		SubjectObject:
		return b.Kind == o.Kind && o.Prefix && len(b.Leaf) >= len(o.Leaf) && b.Leaf[:len(o.Leaf)] == o.Leaf
	case KeyObject:
		return b.Kind == KeyObject && name && o.Prefix && len(b.Leaf) >= len(o.Leaf) &&
			b.Leaf[:len(o.Leaf)] == o.Leaf
	default:
		return false
	}
}

// Restrict returns the part of held that limit also allows. Both lists must be expanded.
//
// A grant on a group narrows the access to groups that a stream grant implies. Dropping it would add access, so
// Restrict keeps it along with such a stream grant.
func Restrict(held, limit []Permission) []Permission {
	var out []Permission
	seen := map[Permission]bool{}
	add := func(p Permission) {
		if !seen[p] {
			seen[p] = true
			out = append(out, p)
		}
	}
	for _, h := range held {
		for _, l := range limit {
			if l.Action == h.Action {
				h.Intersect(l.Object, add)
			}
		}
	}
	for _, h := range held {
		if h.Object.Kind == GroupObject && h.narrows(out) {
			add(h)
		}
	}
	return out
}

// narrows reports whether the group permission p limits the groups that the stream permissions in list give access to.
func (p Permission) narrows(list []Permission) bool {
	return coversEveryGroup(p.Action, func(a Action) bool {
		return slices.ContainsFunc(list, func(s Permission) bool {
			return s.Action == a && s.Object.Kind == StreamObject && s.Object.Contains(p.Object)
		})
	})
}

// Holds reports whether one of the grants allows p's action on all of p's object.
func (g *Grants) Holds(p Permission) bool {
	if p.Object.Kind == NodeObject {
		return g.AllowedNode(p.Action, p.Object.Name)
	}
	return slices.ContainsFunc(g.Permissions(), func(have Permission) bool {
		return have.Action == p.Action && have.Object.Contains(p.Object)
	})
}

// MayGrant reports whether the holder may add or remove a policy for p in its own tenant. A cluster or node permission
// can be passed on only by a holder that has it.
func (g *Grants) MayGrant(p Permission) bool {
	if k := p.Object.Kind; k == ClusterObject || k == NodeObject {
		return g.Holds(p) && g.onTenant.has(RBACPolicyManage)
	}
	return g.appliesTo(p.Object.Tenant, p.Action) && g.Holds(Permission{RBACPolicyManage, p.Object})
}
