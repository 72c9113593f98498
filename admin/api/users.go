package api

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/metadata"
)

const (
	manageTenant    = "tenant.manage on the tenant or on cluster:*"
	managePrincipal = manageTenant + ", and having or being able to grant all of the principal's permissions"
)

func userRoutes() []route {
	const users = "/v1/tenants/{tenant}/users"
	return []route{
		{
			method: http.MethodGet, path: users, auth: authTenantOrOperator, perm: manageTenant,
			summary: "List users", handle: listUsers, query: paging,
			responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.User]{}},
		},
		{
			method: http.MethodPost, path: users, auth: authTenantOrOperator, perm: managePrincipal,
			summary: "Create a user with a generated secret", handle: createUser, request: apitypes.CreateUserRequest{},
			query:     keyPairQuery,
			responses: map[int]any{http.StatusCreated: apitypes.UserSecret{}}, extraErrors: []int{http.StatusConflict},
		},
		{
			method: http.MethodGet, path: users + "/{user}", auth: authTenantOrOperator, perm: manageTenant,
			summary: "Get a user", handle: getUser,
			responses: map[int]any{http.StatusOK: apitypes.UserDetails{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodDelete, path: users + "/{user}", auth: authTenantOrOperator, perm: managePrincipal,
			summary: "Delete a user and its access rules, revoke its tokens and connections, and pause its schedules",
			handle:  deleteUser, responses: map[int]any{http.StatusNoContent: nil},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodGet, path: users + "/{user}/schedules", auth: authTenantOrOperator, perm: manageTenant,
			summary: "List the schedules that a user has set, even after its deletion", handle: listUserSchedules,
			responses: map[int]any{http.StatusOK: apitypes.UserSchedules{}},
		},
		{
			method: http.MethodPost, path: users + "/{user}/secrets", auth: authTenantOrOperator, perm: managePrincipal,
			summary: "Generate a second secret; the previous one stays valid", handle: addSecret, query: keyPairQuery,
			responses:   map[int]any{http.StatusCreated: apitypes.UserSecret{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodDelete, path: users + "/{user}/secrets/previous",
			auth: authTenantOrOperator, perm: managePrincipal,
			summary: "Revoke the previous secret, if any, with its tokens and connections", handle: retireSecret,
			responses: map[int]any{http.StatusNoContent: nil}, extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
		{
			method: http.MethodDelete, path: users + "/{user}/secrets/next",
			auth: authTenantOrOperator, perm: managePrincipal,
			summary: "Cancel a rotation, if any, by revoking the newer secret", handle: discardSecret,
			responses: map[int]any{http.StatusNoContent: nil}, extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
	}
}

// authorizePrincipal checks that the caller may manage a principal's credentials.
func (c *call) authorizePrincipal(principal string) error {
	if err := c.authorizeTenant(); err != nil {
		return err
	}
	if !access.MayManagePrincipal(c.image, c.identity.Grants, c.params["tenant"], principal) {
		return c.forbid(auth.RBACPolicyManage, "every permission of "+truncate(principal))
	}
	return nil
}

func describeUser(u *metadata.User) apitypes.User {
	out := apitypes.User{Name: u.Name, Principal: u.Principal(), Credentials: []apitypes.Credential{}}
	for _, c := range u.Credentials {
		out.Credentials = append(out.Credentials,
			apitypes.Credential{Mechanism: c.Mechanism.String(), Created: time.Unix(c.Created, 0).UTC()})
	}
	return out
}

func listUsers(c *call) (response, error) {
	if err := c.authorizeTenant(); err != nil {
		return response{}, err
	}
	p, err := c.parsePage("users", 1)
	if err != nil {
		return response{}, err
	}
	var after string
	if p.after != nil {
		after = p.after[0]
	}
	return ok(paginate(p, c.server.opts.Access.UsersAfter(c.image, c.params["tenant"], after),
		func(u *metadata.User) []string { return []string{u.Name} },
		func(u *metadata.User) any { return describeUser(u) })), nil
}

func getUser(c *call) (response, error) {
	if err := c.authorizeTenant(); err != nil {
		return response{}, err
	}
	u := c.server.opts.Access.User(c.image, c.params["tenant"], c.params["user"])
	if u == nil {
		return response{}, notFound("user %s does not exist", truncate(c.params["user"]))
	}
	out := apitypes.UserDetails{User: describeUser(u), Roles: []string{}, Permissions: []string{}}
	view := c.scopeOf(auth.RBACView)
	for _, p := range access.PermissionsOf(c.image, u.Tenant, u.Principal()) {
		if view.covers(p) {
			out.Permissions = append(out.Permissions, p.String())
		}
	}
	for _, r := range access.DenialsOf(c.image, u.Tenant, u.Principal()) {
		if view.covers(r.Permission) {
			out.Denials = append(out.Denials, r.ActionText()+" on "+r.Object.String())
		}
	}
	roles := view.newRoleChecker()
	for g := range c.image.RolesOf(u.Tenant, u.Principal()) {
		if visible, err := roles.coversRole(g.Role); err != nil {
			return response{}, err
		} else if visible {
			out.Roles = append(out.Roles, g.Role)
		}
	}
	return ok(out), nil
}

// maxInitialRules limits the time that one CreateUser command occupies the controller.
const maxInitialRules = 256

func createUser(c *call) (response, error) {
	var req apitypes.CreateUserRequest
	_, err := c.boolQuery(keyPairQuery[0].name)
	if err := cmp.Or(err, c.readBody(&req)); err != nil {
		return response{}, err
	}
	// Rules may already name the user.
	if err := c.authorizePrincipal(metadata.UserPrefix + req.Name); err != nil {
		return response{}, err
	}
	policies, err := c.authorizeInitialRules(&req)
	if err != nil {
		return response{}, err
	}
	secret, credentials, err := c.newSecret(req.Name)
	if err == nil {
		u := metadata.User{Tenant: c.params["tenant"], Name: req.Name, Credentials: credentials}
		_, err = c.propose(metadata.CreateUser{User: u, Policies: policies, Roles: req.Roles})
	}
	return created(secret), err
}

// authorizeInitialRules checks that the caller may grant the permissions and roles in req, and returns the policies.
func (c *call) authorizeInitialRules(req *apitypes.CreateUserRequest) (policies []metadata.Policy, _ error) {
	if len(req.Permissions)+len(req.Roles) > maxInitialRules {
		return nil, badRequest("a new user can have at most %d permissions and roles", maxInitialRules)
	}
	permissions, err := auth.ParsePermissions(req.Permissions)
	if err != nil {
		return nil, err
	}
	for _, p := range permissions {
		if !c.identity.Grants.MayGrant(p) {
			return nil, c.forbid(auth.RBACPolicyManage, truncate(p.Object.String()))
		}
		policies = append(policies, metadata.Policy{Action: p.Action.String(), Object: p.Object.String()})
	}
	roles := c.scopeOf(auth.RBACAssignmentManage).newRoleChecker()
	for _, role := range req.Roles {
		if err := c.authorizeAssignment(roles, role); err != nil {
			return nil, err
		}
	}
	return policies, nil
}

func deleteUser(c *call) (response, error) {
	if err := c.authorizePrincipal(metadata.UserPrefix + c.params["user"]); err != nil {
		return response{}, err
	}
	if u := c.image.User(c.params["tenant"], c.params["user"]); u != nil && c.usesSecret(u.Credentials) {
		return response{}, lockout("delete the user as another administrator")
	}
	return c.execute(metadata.DeleteUser{Tenant: c.params["tenant"], Name: c.params["user"]})
}

func listUserSchedules(c *call) (response, error) {
	if err := c.authorizeTenant(); err != nil {
		return response{}, err
	}
	list := c.server.opts.UserSchedules
	if list == nil {
		return ok(apitypes.UserSchedules{Names: []string{}}), nil
	}
	return ok(list(c.ctx, c.params["tenant"], c.params["user"])), nil
}

func addSecret(c *call) (response, error) {
	tenant, name := c.params["tenant"], c.params["user"]
	if err := c.authorizePrincipal(metadata.UserPrefix + name); err != nil {
		return response{}, err
	}
	secret, credentials, err := c.newSecret(name)
	if err == nil {
		_, err = c.propose(metadata.AlterCredentials{Tenant: tenant, Name: name, Add: credentials})
	}
	return created(secret), err
}

func retireSecret(c *call) (response, error) {
	if err := c.authorizePrincipal(metadata.UserPrefix + c.params["user"]); err != nil {
		return response{}, err
	}
	if previous, _ := c.image.User(c.params["tenant"], c.params["user"]).Rotation(); c.usesSecret(previous) {
		return response{}, lockout("authenticate with the new secret, or cancel the rotation if that is lost")
	}
	return c.execute(metadata.AlterCredentials{Tenant: c.params["tenant"], Name: c.params["user"], RetireOld: true})
}

func discardSecret(c *call) (response, error) {
	if err := c.authorizePrincipal(metadata.UserPrefix + c.params["user"]); err != nil {
		return response{}, err
	}
	if _, next := c.image.User(c.params["tenant"], c.params["user"]).Rotation(); c.usesSecret(next) {
		return response{}, lockout("authenticate with the previous secret, or finish the rotation")
	}
	return c.execute(metadata.AlterCredentials{Tenant: c.params["tenant"], Name: c.params["user"], DiscardNew: true})
}

// usesSecret reports whether the caller authenticated with the secret of one of the credentials.
func (c *call) usesSecret(list []metadata.Credential) bool {
	o := c.identity.Origin
	return o != nil && slices.ContainsFunc(list, metadata.Credential{ID: o.Credential}.SameSecret)
}

// lockout rejects a request that would revoke its own credential, which may be that of the last administrator.
func lockout(remedy string) error {
	return newError(http.StatusConflict, codeLockout, "this would revoke the credential that you are using: %s", remedy)
}
