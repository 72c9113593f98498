package api

import (
	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
)

func listAccounts(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	tenant, err := c.query("tenant_id")
	if err != nil {
		return response{}, err
	}
	items, missing := c.server.opts.Accounts(c.ctx, tenant)
	return ok(apitypes.Accounts{Items: append([]apitypes.Account{}, items...), NotResponding: missing}), nil
}

func releaseAccount(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	dryRun, err := c.boolQuery("dry_run")
	if err != nil {
		return response{}, err
	}
	var in apitypes.Release
	if err := c.readBody(&in); err != nil {
		return response{}, err
	}
	// The permission may have been removed while the body arrived.
	switch err := c.authorizeCluster(auth.NodeManage); {
	case err != nil:
		return response{}, err
	case in.Tenant == "":
		return response{}, badRequest("tenant_id is required")
	case in.NoUser != (in.User == ""): // a name that is missing by mistake must not select an account
		return response{}, badRequest("set either user or no_user")
	case c.image.Tenant(in.Tenant) == nil:
		return response{}, notFound("tenant %q does not exist", truncate(in.Tenant))
	case c.server.opts.Release == nil:
		return response{}, unavailable()
	}
	return ok(c.server.opts.Release(c.ctx, in, dryRun)), nil
}
