package api

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"net/http"
	"net/url"
	"strings"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/metadata"
)

// bootstrapHeader carries the shared secret of the bootstrap listener.
const bootstrapHeader = "X-Felix-Bootstrap-Token"

// Label values of the bootstrap attempts metric.
const (
	outcomeOK         = "ok"
	outcomeRejected   = "refused"
	rejectNoToken     = "no_token_configured"
	reasonOK          = "ok"
	reasonInvalidBody = "invalid_request"
)

// devToken issues a development token for any principal to a caller that has the bootstrap token. It is an ordinary
// token signed with the tenant's key. It has only the principal's permissions.
func devToken(c *call) (response, error) {
	return c.bootstrap("development token minted", c.mintDevToken)
}

// initializeTenant performs a tenant's one-time setup. See metadata.InitializeTenant.
func initializeTenant(c *call) (response, error) {
	return c.bootstrap("tenant initialized", c.initialize)
}

// bootstrap checks the bootstrap token, runs handler and records the outcome. It logs successMsg on success.
func (c *call) bootstrap(successMsg string, handler func() (response, error)) (response, error) {
	if reason := c.server.opts.Bootstrap.check(c.request.Header); reason != "" {
		c.server.metrics.bootstrap.WithLabelValues(outcomeRejected, reason).Inc()
		c.server.opts.Audit.AuthenticationFailed(c.actor(), reason)
		return response{}, newError(http.StatusUnauthorized, codeUnauthenticated,
			"missing or invalid bootstrap token: set the %s header", bootstrapHeader)
	}
	a, err := handler()
	if err != nil {
		reason := reasonInvalidBody
		if toAPIError(err).code == metadata.ConflictInitialized {
			reason = metadata.ConflictInitialized
		}
		c.server.metrics.bootstrap.WithLabelValues(outcomeRejected, reason).Inc()
		return response{}, err
	}
	c.server.metrics.bootstrap.WithLabelValues(outcomeOK, reasonOK).Inc()
	c.server.logger.Info(successMsg, zap.String("tenant", c.params["tenant"]))
	return a, nil
}

// adminRole is the role assigned to a tenant's initial administrators.
const adminRole = "role:tenant-admin"

// initialize serves the bootstrap request that sets up a tenant with its signing key and initial access rules.
func (c *call) initialize() (response, error) {
	var req apitypes.InitializeRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	cmd := metadata.InitializeTenant{Name: c.params["tenant"], DisplayName: req.DisplayName, Key: access.NewSigningKey()}
	if err := cmp.Or(metadata.ValidateName("tenant", cmd.Name), validateInitialize(&req)); err != nil {
		return response{}, err
	}
	if err := addInitialRules(&cmd, &req); err != nil {
		return response{}, err
	}
	for _, i := range req.Issuers {
		issuer, err := c.server.parseIssuer(i, true) // the bootstrap token is an operator's
		if err != nil {
			return response{}, err
		}
		cmd.Issuers = append(cmd.Issuers, issuer)
	}
	if err := c.revokeAbsentIssuers(&cmd); err != nil {
		return response{}, err
	}
	if _, err := c.propose(cmd); err != nil {
		return response{}, err
	}
	t := c.server.opts.Controller.Image().Tenant(cmd.Name)
	if t == nil {
		return response{}, notFound("tenant %s was deleted concurrently", cmd.Name)
	}
	k, _ := t.CurrentKey()
	return ok(apitypes.Initialized{
		TenantID:  t.Name,
		KeyID:     k.ID,
		KeySetURL: c.server.opts.Bootstrap.APIURL + "/v1/tenants/" + url.PathEscape(t.Name) + "/.well-known/jwks.json",
	}), nil
}

// revokeAbsentIssuers calls revokeIfAbsent for the issuers of cmd. A tenant can have had issuers before it is
// initialized.
func (c *call) revokeAbsentIssuers(cmd *metadata.InitializeTenant) error {
	if err := c.syncImage(); err != nil || c.image.Tenant(cmd.Name) == nil {
		return err
	}
	for _, i := range cmd.Issuers {
		if err := c.revokeIfAbsent(i.URL); err != nil {
			return err
		}
	}
	return nil
}

// validateInitialize checks the fields of req other than its access rules.
func validateInitialize(req *apitypes.InitializeRequest) error {
	if len(req.Admins) == 0 {
		return badRequest("initial_admin_principals must list at least one principal")
	}
	return cmp.Or(required("display_name", strings.TrimSpace(req.DisplayName)), checkDisplayName(req.DisplayName))
}

// addInitialRules adds the administrator role, its assignments and the rules in req to cmd.
func addInitialRules(cmd *metadata.InitializeTenant, req *apitypes.InitializeRequest) error {
	object := "tenant:" + cmd.Name
	for _, p := range auth.TenantAdminPermissions(cmd.Name) {
		cmd.Policies = append(cmd.Policies, metadata.Policy{Subject: adminRole, Object: object, Action: p.Action.String()})
	}
	for i, p := range req.Admins {
		if strings.TrimSpace(p) == "" {
			return badRequest("item %d of initial_admin_principals is empty", i)
		}
		cmd.Groupings = append(cmd.Groupings, metadata.Grouping{User: p, Role: adminRole})
	}
	for _, p := range req.Policies {
		err := cmp.Or(required("subject", p.Subject), required("object", p.Object), required("action", p.Action))
		if err != nil {
			return err
		}
		cmd.Policies = append(cmd.Policies, metadata.Policy{Subject: p.Subject, Object: p.Object, Action: p.Action})
	}
	for _, g := range req.Groupings {
		if err := cmp.Or(required("user", g.User), required("role", g.Role)); err != nil {
			return err
		}
		cmd.Groupings = append(cmd.Groupings, metadata.Grouping{User: g.User, Role: g.Role})
	}
	for _, g := range cmd.Groupings {
		if err := checkAssignee(g); err != nil {
			return err
		}
	}
	return nil
}

// check verifies the request's bootstrap token in constant time. It returns the rejection reason, or "" if the token
// is valid.
func (o *BootstrapOptions) check(h http.Header) string {
	values := h.Values(bootstrapHeader)
	switch {
	case o.Token == "":
		return rejectNoToken
	case len(values) == 0:
		return rejectMissing
	case len(values) > 1 || values[0] == "":
		return rejectMalformed
	}
	// Compare digests so that timing does not reveal the token's length.
	got := sha256.Sum256([]byte(values[0]))
	ok := 0
	for _, want := range []string{o.Token, o.Previous} {
		sum := sha256.Sum256([]byte(want))
		equal := subtle.ConstantTimeCompare(got[:], sum[:])
		if want != "" {
			ok |= equal
		}
	}
	if ok != 1 {
		return rejectInvalid
	}
	return ""
}

func (c *call) mintDevToken() (response, error) {
	var req apitypes.DevTokenRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	if err := required("principal", req.Principal); err != nil {
		return response{}, err
	}
	audience, n, err := parseTokenRequest(&req.TokenRequest)
	if err != nil {
		return response{}, err
	}
	claims := auth.Claims{Tenant: c.params["tenant"], Principal: req.Principal, Audience: audience, Exact: true}
	t := c.image.Tenant(claims.Tenant)
	if t == nil {
		return response{}, notFound("tenant %s does not exist", truncate(claims.Tenant))
	}
	if _, initialized := t.CurrentKey(); !initialized {
		return response{}, notFound("tenant %s has no signing key: initialize it first", t.Name)
	}
	all := access.PermissionsOf(c.image, t.Name, claims.Principal)
	if o := &c.server.opts.Bootstrap; claims.Principal == o.Developer {
		if all, err = o.DeveloperPermissions(t.Name); err != nil {
			return response{}, err
		}
	} else {
		claims.Origin = &auth.Origin{RevokedAt: c.image.RevokedAt(t.Name, claims.Principal)}
	}
	if len(all) == 0 {
		return response{}, newError(http.StatusForbidden, codeForbidden,
			"principal %s has no permissions in tenant %s: check the name, or add an access rule",
			truncate(claims.Principal), t.Name)
	}
	if claims.Permissions = n.apply(auth.Expand(all)); len(claims.Permissions) == 0 {
		return response{}, newError(http.StatusForbidden, codeForbidden,
			"the principal has none of the requested permissions")
	}
	token, err := c.mint(claims, c.server.opts.TokenTTL)
	return ok(token), err
}
