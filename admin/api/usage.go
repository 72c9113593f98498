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
