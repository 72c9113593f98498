package migration

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// planner accumulates the result of Plan.
type planner struct {
	m        *metadata.Image
	policies []metadata.Policy
	notes    []string
}

// addTenant plans the ACLs of every principal in a tenant that has the given names.
func (p *planner) addTenant(ctx context.Context, tenant string, names []name) error {
	slices.SortFunc(names, func(a, b name) int { return cmp.Compare(a.Name, b.Name) })
	names = slices.DeleteFunc(names, func(n name) bool {
		_, err := auth.ParsePermission(auth.Permission{Action: auth.KafkaDelete, Object: n.object()}.String())
		if err != nil {
			p.notes = append(p.notes, fmt.Sprintf("no ACL can name %.100q: grant a prefix instead", n.object()))
		}
		return err != nil
	})
	limit := len(p.policies) + metadata.MaxPolicies
	for _, subject := range p.principals(tenant) {
		if err := ctx.Err(); err != nil {
			return err
		}
		p.addPrincipal(tenant, subject, names)
		if len(p.policies) > limit {
			return errcode.Newf(errcode.PolicyViolation,
				"tenant %s would need more than %d ACLs: grant prefixes of its groups and transactional IDs, "+
					"or delete the idle ones with felixctl usage release",
				tenant, metadata.MaxPolicies)
		}
	}
	return nil
}

// principals returns the subjects that have rules, except for roles. An ACL on a role would also reach its future
// members, and would move the role out of the scope of those who may assign it today.
func (p *planner) principals(tenant string) []string {
	subjects := map[string]bool{}
	for policy := range p.m.PoliciesAfter(metadata.Policy{Tenant: tenant}) {
		subjects[policy.Subject] = true
	}
	roles := map[string]bool{}
	for g := range p.m.GroupingsAfter(metadata.Grouping{Tenant: tenant}) {
		subjects[g.User] = true
		roles[g.Role] = !strings.HasPrefix(g.Role, metadata.UserPrefix)
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(subjects)), func(s string) bool {
		return roles[s] || strings.HasPrefix(s, "role:") || s == auth.AllUsers
	})
}

func (p *planner) addPrincipal(tenant, subject string, names []name) {
	held := auth.Expand(access.PermissionsOf(p.m, tenant, subject))
	g := auth.NewGrants(tenant, held)
	added := map[auth.Permission]bool{}
	preserve := func(op auth.Action, o auth.Object) {
		perm := auth.Permission{Action: op, Object: o}
		if g.AllowedBeforeMigration(op, o.Kind, o.Leaf) && !g.AllowedKafka(op, o.Kind, o.Leaf) && !added[perm] {
			added[perm] = true
			p.policies = append(p.policies,
				metadata.Policy{Tenant: tenant, Subject: subject, Object: o.String(), Action: op.String()})
		}
	}
	usesTopic := func(id ids.TopicID) bool {
		t := p.m.TopicByID(id)
		return t == nil || g.AllowedTopic(auth.KafkaRead, t.Namespace, t.Name) ||
			g.AllowedTopic(auth.KafkaDelete, t.Namespace, t.Name)
	}
	for _, n := range names {
		switch {
		case n.Transactional:
			preserve(auth.KafkaWrite, n.object())
		case len(n.Topics) == 0 || slices.ContainsFunc(n.Topics, usesTopic): // otherwise it is another team's group
			preserve(auth.KafkaRead, n.object())
			preserve(auth.KafkaDelete, n.object())
		}
	}
	// A grant on a queue group also named a Kafka group, which need not exist at the moment.
	for _, perm := range held {
		o := name{Tenant: tenant, Name: perm.Object.Leaf}.object()
		switch {
		case perm.Object.Kind != auth.GroupObject || o.Leaf == auth.Any:
		case perm.Action == auth.GroupConsume:
			preserve(auth.KafkaRead, o)
		case perm.Action == auth.GroupManage:
			preserve(auth.KafkaDelete, o)
		}
	}
}

func (n name) object() auth.Object {
	if n.Transactional {
		return auth.Object{Kind: auth.KafkaTxnObject, Tenant: n.Tenant, Leaf: n.Name}
	}
	return auth.Object{Kind: auth.KafkaGroupObject, Tenant: n.Tenant, Leaf: n.Name}
}
