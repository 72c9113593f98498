package api

import (
	"cmp"
	"net/http"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/metadata"
)

// maxDisplayName is the maximum length of a display name in bytes.
const maxDisplayName = 256

// tenantOf returns the API representation of t.
func tenantOf(t *metadata.Tenant) any {
	return apitypes.Tenant{TenantID: t.Name, DisplayName: t.DisplayName, Bootstrapped: t.Bootstrapped}
}

func listTenants(c *call) (response, error) {
	if err := c.authorizeCluster(auth.TenantManage); err != nil {
		return response{}, err
	}
	p, err := c.parsePage("tenants", 1)
	if err != nil {
		return response{}, err
	}
	return ok(paginate(p, itemsAfter(c.image.Tenants(), p, func(t *metadata.Tenant) string { return t.Name }),
		func(t *metadata.Tenant) []string { return []string{t.Name} }, tenantOf)), nil
}

func getTenant(c *call) (response, error) {
	if err := c.authorizeOperator(); err != nil {
		return response{}, err
	}
	return ok(tenantOf(c.image.Tenant(c.params["tenant"]))), nil
}

func createTenant(c *call) (response, error) {
	if err := c.authorizeCluster(auth.TenantManage); err != nil {
		return response{}, err
	}
	var req apitypes.TenantRequest
	if err := c.readBody(&req); err != nil {
		return response{}, err
	}
	if err := cmp.Or(required("tenant_id", req.TenantID), checkDisplayName(req.DisplayName)); err != nil {
		return response{}, err
	}
	cmd := metadata.CreateTenant{Name: req.TenantID, DisplayName: req.DisplayName, Key: access.NewSigningKey()}
	res, err := c.propose(cmd)
	if err != nil {
		return response{}, err
	}
	if res.Unchanged {
		return response{}, newError(http.StatusConflict, codeExists, "tenant %s already exists", cmd.Name)
	}
	return created(apitypes.Tenant{TenantID: cmd.Name, DisplayName: cmd.DisplayName}), nil
}

func checkDisplayName(name string) error {
	if len(name) > maxDisplayName {
		return badRequest("display_name exceeds %d bytes", maxDisplayName)
	}
	return nil
}
