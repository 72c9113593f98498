package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
)

// subject returns the user, role or other principal that a page or its form is about.
func (r *request) subject() string {
	if name := r.path("user"); name != "" {
		return userPrefix + name
	}
	return cmp.Or(r.path("role"), r.value("subject"))
}

// subjectLink returns the page of a user, role or other principal.
func subjectLink(subject string) string {
	if name, ok := strings.CutPrefix(subject, userPrefix); ok && subject != auth.AllUsers {
		return link("access", "users", name)
	}
	return link("access", "roles", subject)
}

// pageAfterChange is like subjectLink, but its page also exists for a user without an account or rules.
func (r *request) pageAfterChange(subject string) string {
	if name, ok := strings.CutPrefix(subject, userPrefix); ok && r.get(r.tenantPath("users", name), nil) != nil {
		return link("access", "roles", subject)
	}
	return subjectLink(subject)
}

// policy returns the policy in the form. The field "action" names the form, so the policy's action is in "allow".
func (r *request) policy() apitypes.Policy {
	return apitypes.Policy{Subject: r.subject(), Object: r.ruleObject(), Action: r.value("allow")}
}

// grouping returns the assignment in the form, which names either a role or a member of the page's subject.
func (r *request) grouping() apitypes.Grouping {
	if member := r.value("member"); member != "" {
		return apitypes.Grouping{User: member, Role: r.subject()}
	}
	return apitypes.Grouping{User: r.subject(), Role: r.value("role")}
}

func ruleActions() map[string]action {
	policy := func(verb, method, done string) action {
		return action{
			command: func(r *request) command {
				p := r.policy()
				return felixctl("rbac", "policy", verb).arg(p.Subject).arg(cmp.Or(p.Object, "OBJECT")).
					arg(cmp.Or(p.Action, "ACTION")).on("yes", method == http.MethodDelete)
			},
			run: func(r *request) (outcome, error) {
				p := r.policy()
				return outcome{message: fmt.Sprintf(done, p.Action, p.Object), next: r.pageAfterChange(p.Subject)},
					r.rest(method, r.tenantPath("rbac", "policies"), p, nil)
			},
		}
	}
	grouping := func(verb, method, done string) action {
		return action{
			command: func(r *request) command {
				g := r.grouping()
				return felixctl("rbac", "grouping", verb).arg(g.User).arg(g.Role).on("yes", method == http.MethodDelete)
			},
			run: func(r *request) (outcome, error) {
				g := r.grouping()
				return outcome{message: fmt.Sprintf(done, g.Role, g.User), next: r.pageAfterChange(r.subject())},
					r.rest(method, r.tenantPath("rbac", "groupings"), g, nil)
			},
		}
	}
	revoke := policy("rm", http.MethodDelete, "Revoked %s on %s.")
	revoke.confirm = func(r *request) string { return r.value("allow") }
	unassign := grouping("rm", http.MethodDelete, "Removed %s from %s.")
	unassign.confirm = func(r *request) string { return r.grouping().Role }
	assign := grouping("add", http.MethodPost, "Assigned %s to %s.")
	return map[string]action{
		"grant": policy("add", http.MethodPost, "Granted %s on %s.").checked((*request).checkRule), "revoke": revoke,
		"assign":     assign.checked(func(r *request) error { return r.checkRoles(r.value("role")) }),
		"add-member": assign.checked(func(r *request) error { return r.checkSubject(r.value("member"), userPrefix) }),
		"unassign":   unassign,
	}
}

// createRoleAction grants the first rule of the subject in the form.
func createRoleAction() action {
	return ruleActions()["grant"].checked(func(r *request) error { return r.checkSubject(r.subject(), rolePrefix) })
}

// accessRules indexes the rules that the user may view.
type accessRules struct {
	policies       map[string][]apitypes.Policy // by subject
	roles, members map[string][]string          // by member, and by role
	hidden         bool                         // the user may view no rules
}

func (r *request) loadRules() (*accessRules, error) {
	rules := &accessRules{map[string][]apitypes.Policy{}, map[string][]string{}, map[string][]string{}, false}
	policies, err := getAll[apitypes.Policy](r, r.tenantPath("rbac", "policies"))
	if rules.hidden = statusOf(err) == http.StatusForbidden; rules.hidden {
		return rules, nil
	} else if err != nil {
		return rules, err
	}
	for _, p := range policies {
		rules.policies[p.Subject] = append(rules.policies[p.Subject], p)
	}
	groupings, err := getAll[apitypes.Grouping](r, r.tenantPath("rbac", "groupings"))
	for _, g := range groupings {
		rules.roles[g.User] = append(rules.roles[g.User], g.Role)
		rules.members[g.Role] = append(rules.members[g.Role], g.User)
	}
	return rules, err
}

// names returns the sorted subjects of all rules.
func (a *accessRules) names() []string {
	names := slices.Concat(slices.Collect(maps.Keys(a.policies)), slices.Collect(maps.Keys(a.roles)),
		slices.Collect(maps.Keys(a.members)))
	slices.Sort(names)
	return slices.Compact(names)
}

// mention reports whether a rule names subject.
func (a *accessRules) mention(subject string) bool {
	return len(a.policies[subject])+len(a.roles[subject])+len(a.members[subject]) > 0
}

func isUser(subject string) bool { return strings.HasPrefix(subject, userPrefix) }

// effectivePermission is a permission and the rule that it comes from.
type effectivePermission struct {
	Action, Object string
	Role           string // the role that has the rule; empty if the subject itself has it
	ImpliedBy      string // the rule's action, if that is a broader one
}

// effective returns the permissions of subject, including those of its roles and those that they imply. Those of a
// principal also include the ACLs for all users.
func (a *accessRules) effective(subject string) (list []effectivePermission) {
	var implied []effectivePermission
	visited := map[string]bool{subject: true}
	for pending := []string{subject}; len(pending) > 0; pending = pending[1:] {
		role := pending[0]
		if role == subject {
			role = ""
		}
		for _, rule := range a.policies[pending[0]] {
			list = append(list, effectivePermission{Action: rule.Action, Object: rule.Object, Role: role})
			if p, err := auth.ParsePermission(rule.Action + ":" + rule.Object); err == nil {
				for _, p := range auth.Expand([]auth.Permission{p})[1:] {
					implied = append(implied, effectivePermission{p.Action.String(), p.Object.String(), role, rule.Action})
				}
			}
		}
		for _, next := range a.roles[pending[0]] {
			if !visited[next] {
				visited[next], pending = true, append(pending, next)
			}
		}
	}
	for _, rule := range a.policies[auth.AllUsers] {
		if o, err := auth.ParseObject(rule.Object); err == nil && o.IsKafka() && auth.IsPrincipal(subject) {
			list = append(list, effectivePermission{Action: rule.Action, Object: rule.Object, Role: auth.AllUsers})
		}
	}
	// The sort is stable, so the most direct source of a permission is the one that remains.
	compare := func(a, b effectivePermission) int {
		return cmp.Or(strings.Compare(a.Object, b.Object), strings.Compare(a.Action, b.Action))
	}
	list = append(list, implied...)
	slices.SortStableFunc(list, compare)
	return slices.CompactFunc(list, func(a, b effectivePermission) bool { return compare(a, b) == 0 })
}

// ruleForm holds the choices of the form that adds a rule.
type ruleForm struct {
	Tenant string
	Hidden bool // the user may view no rules

	MayGrant, MayAssign bool
}

func (r *request) ruleForm(rules *accessRules) ruleForm {
	return ruleForm{r.tenant(), rules.hidden, r.hasAny(auth.RBACPolicyManage), r.hasAny(auth.RBACAssignmentManage)}
}

// Actions returns the names of all actions.
func (ruleForm) Actions() (names []string) {
	for a := auth.StreamPublish; a.String() != ""; a++ {
		names = append(names, a.String())
	}
	return names
}

// Link returns the page of a subject.
func (ruleForm) Link(subject string) string { return subjectLink(subject) }

type subjectPage struct {
	ruleForm
	Name           string
	User           *user // nil unless the subject is a user
	Permissions    []permissionRow
	Roles, Members []string
	KnownRoles     []string
}

// NamesUser reports whether the subject is a user, with or without an account, or all users.
func (p subjectPage) NamesUser() bool { return isUser(p.Name) }

func (a *accessRules) describe(subject string, form ruleForm) subjectPage {
	names := slices.DeleteFunc(a.names(), isUser)
	return subjectPage{
		ruleForm: form, Name: subject, Permissions: withOverrides(a.effective(subject)),
		Roles: a.roles[subject], Members: a.members[subject], KnownRoles: names[:min(len(names), pageSize)],
	}
}

func loadRole(r *request) (any, error) {
	rules, err := r.loadRules()
	return rules.describe(r.subject(), r.ruleForm(rules)), err
}

type roleRow struct {
	Name           string
	Policies       []apitypes.Policy
	Roles, Members []string
}

type roleList struct {
	ruleForm
	Roles      []roleRow
	NextCursor string
}

func loadRoles(r *request) (any, error) {
	rules, err := r.loadRules()
	if err != nil {
		return nil, err
	}
	// The list of users leads to the rules of accounts. All other subjects must be here, or their rules could not be
	// found: a certificate's user, a deleted user with a denial, and any user for someone who may not see that list.
	users, err := getAll[apitypes.User](r, r.tenantPath("users"))
	if err != nil && statusOf(err) != http.StatusForbidden {
		return nil, err
	}
	accounts := map[string]bool{}
	for _, u := range users {
		accounts[u.Principal] = true
	}
	list := roleList{ruleForm: r.ruleForm(rules)}
	names := slices.DeleteFunc(rules.names(), func(name string) bool { return accounts[name] })
	first, _ := slices.BinarySearch(names, r.raw("cursor"))
	if first == len(names) && r.dropCursor() {
		first = 0
	}
	if names = names[first:]; len(names) > pageSize {
		names, list.NextCursor = names[:pageSize], names[pageSize]
	}
	for _, name := range names {
		list.Roles = append(list.Roles, roleRow{name, rules.policies[name], rules.roles[name], rules.members[name]})
	}
	return list, nil
}
