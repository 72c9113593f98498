package release

import (
	"fmt"

	"github.com/felixlog/felix/metadata"
)

// addMetadata lists the resources that are charged to an account, each with the way to delete it. A release keeps them,
// because other users may depend on their data or permissions.
func (all *items) addMetadata(m *metadata.Image, tenant, user string) {
	add := func(owner, kind, name, remedy string) {
		if owner == user {
			all.add(kind, remedy, 1, name)
		}
	}
	for _, n := range m.Namespaces(tenant) {
		add(n.Owner, "namespace", n.Name, "use felixctl namespace rm")
	}
	m.TopicsOf(tenant, func(t *metadata.Topic) bool {
		add(t.Owner, "stream", t.FullName(), "use felixctl topic delete")
		return true
	})
	for c := range m.CachesIn(metadata.Scope{Tenant: tenant}) {
		add(c.Owner, "cache", c.FullName(), "use felixctl cache rm")
	}
	for u := range m.UsersAfter(tenant, "") {
		add(u.Owner, "user", u.Name, "use felixctl user rm")
	}
	for p := range m.PoliciesAfter(metadata.Policy{Tenant: tenant}) {
		add(p.Owner, "policy", p.Subject+" "+p.Object+" "+p.Action, "use felixctl rbac policy rm")
	}
	for g := range m.GroupingsAfter(metadata.Grouping{Tenant: tenant}) {
		add(g.Owner, "grouping", g.User+" "+g.Role, "use felixctl rbac grouping rm")
	}
	for _, q := range m.Quotas(tenant).List() {
		name := fmt.Sprintf("user %q, client %q", q.Entity.User.Name, q.Entity.Client.Name)
		add(q.Owner, "client quota", name, "use kafka-configs.sh")
	}
	for c := range m.GroupConfigs(tenant) {
		if t := m.TopicByID(c.Topic); t != nil {
			add(c.Owner, "queue settings", t.FullName()+"/"+c.Group, "use felixctl queue set")
		} else {
			add(c.Owner, "group config", c.Group, "use kafka-configs.sh")
		}
	}
	for l := range m.Logins(tenant) {
		add(l.Owner, "login", l.Principal, "revoke the principal")
	}
	for r := range m.Revocations(tenant) {
		add(r.Owner, "revocation", r.Principal, "keeps old credentials invalid")
	}
}
