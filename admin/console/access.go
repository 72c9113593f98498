package console

import (
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
)

const userPrefix = "user:"

func accessScreens() []screen {
	return []screen{
		{
			path: "/access", section: "access", template: "users", load: loadUsers,
			actions: map[string]action{"create": {command: createUserCommand, run: createUser}},
		},
		{path: "/access/users/{user}", section: "access", template: "subject", load: loadUser, actions: userActions()},
		{
			path: "/access/roles", section: "access", template: "roles", load: loadRoles,
			actions: map[string]action{"grant": createRoleAction()},
		},
		{path: "/access/roles/{role}", section: "access", template: "subject", load: loadRole, actions: ruleActions()},
		{path: "/access/me", section: "access", template: "permissions", load: loadOwnPermissions},
	}
}

func userActions() map[string]action {
	name := func(r *request) string { return r.path("user") }
	revokeSecret := func(flag, which, done string) action {
		return action{
			command: func(r *request) command { return felixctl("user", "rotate").arg(name(r)).on(flag, true) },
			confirm: name,
			run: func(r *request) (outcome, error) {
				return outcome{message: done}, r.rest(http.MethodDelete, r.tenantPath("users", name(r), "secrets", which), nil, nil)
			},
		}
	}
	actions := ruleActions()
	actions["rotate"] = action{
		command: func(r *request) command {
			return felixctl("user", "rotate").arg(name(r)).on("key-pair", wantsKeyPair(r))
		},
		run: rotateSecret,
	}
	actions["finish"] = revokeSecret("finish", "previous", "Revoked the old password.")
	actions["cancel"] = revokeSecret("cancel", "next", "Revoked the new password.")
	actions["delete"] = action{
		command: func(r *request) command { return felixctl("user", "rm").arg(name(r)).on("yes", true) },
		confirm: name, run: deleteUser,
	}
	return actions
}

func deleteUser(r *request) (outcome, error) {
	name := r.path("user")
	if err := r.rest(http.MethodDelete, r.tenantPath("users", name), nil, nil); err != nil {
		return outcome{}, err
	}
	done := outcome{message: "Deleted user " + name + ".", next: link("access")}
	// The deletion has succeeded even if this fails, and the cluster's status lists the schedules too.
	var schedules apitypes.UserSchedules
	if r.get(r.tenantPath("users", name, "schedules"), &schedules) == nil && schedules.Summary() != "" {
		done.message += " Paused " + schedules.Summary() + "."
	}
	return done, nil
}

// user is a user with the roles that are assigned to it directly.
type user struct {
	apitypes.User
	Roles []string
	Rules int
}

// Rotating reports whether the user has two passwords.
func (u user) Rotating() bool {
	seen := map[string]bool{}
	for _, c := range u.Credentials {
		seen[c.Mechanism] = true
	}
	return len(seen) < len(u.Credentials)
}

// Changed returns the time at which the newest password was set.
func (u user) Changed() (newest time.Time) {
	for _, c := range u.Credentials {
		if c.Created.After(newest) {
			newest = c.Created
		}
	}
	return newest
}

type userList struct {
	Users      []user
	NextCursor string
	Denied     bool
}

func loadUsers(r *request) (any, error) {
	var page apitypes.Page[apitypes.User]
	err := r.getPage(r.tenantPath("users"), url.Values{"limit": {strconv.Itoa(pageSize)}}, &page)
	if statusOf(err) == http.StatusForbidden {
		return userList{Denied: true}, nil
	} else if err != nil {
		return nil, err
	}
	rules, err := r.loadRules()
	list := userList{NextCursor: page.NextCursor}
	for _, u := range page.Items {
		list.Users = append(list.Users, user{u, rules.roles[u.Principal], len(rules.policies[u.Principal])})
	}
	return list, err
}

func loadUser(r *request) (any, error) {
	var u user
	accountErr := r.get(r.tenantPath("users", r.path("user")), &u.User)
	rules, err := r.loadRules()
	page := rules.describe(r.subject(), r.ruleForm(rules))
	switch {
	case accountErr == nil:
		page.User = &u
	case statusOf(accountErr)/100 != 4 || !rules.mention(r.subject()):
		// Rules take effect without an account, as for a certificate, so a page with rules is shown without it.
		return nil, accountErr
	}
	return page, err
}

func wantsKeyPair(r *request) bool { return r.value("key-pair") != "" }

// secretQuery returns the query of a request that generates a secret.
func secretQuery(r *request) string {
	if wantsKeyPair(r) {
		return "?key_pair=true"
	}
	return ""
}

func createUserCommand(r *request) command {
	c := felixctl("user", "create").arg(r.value("name")).on("key-pair", wantsKeyPair(r))
	for _, role := range splitList(r.value("roles")) {
		c = c.flag("role", role)
	}
	return c
}

func createUser(r *request) (outcome, error) {
	var created apitypes.UserSecret
	in := apitypes.CreateUserRequest{Name: r.value("name"), Roles: splitList(r.value("roles"))}
	if err := r.checkRoles(in.Roles...); err != nil {
		return outcome{}, err
	}
	err := r.rest(http.MethodPost, r.tenantPath("users")+secretQuery(r), in, &created)
	return outcome{
		message: "Created user " + in.Name + ".", secret: created.Secret, keyPair: created.KeyPair.Environment(),
		next: link("access", "users", in.Name),
	}, err
}

func rotateSecret(r *request) (outcome, error) {
	var created apitypes.UserSecret
	err := r.rest(http.MethodPost, r.tenantPath("users", r.path("user"), "secrets")+secretQuery(r), nil, &created)
	return outcome{
		message: "Generated a new password. The old one works until you revoke it.", secret: created.Secret,
		keyPair: created.KeyPair.Environment(),
	}, err
}
