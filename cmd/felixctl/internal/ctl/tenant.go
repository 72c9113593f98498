package ctl

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
)

// tenantRow is a tenant of the control API.
type tenantRow struct {
	TenantID    string `json:"tenant_id"`
	DisplayName string `json:"display_name"`
}

func (a *app) tenantCommand() *cobra.Command {
	return parentCommand("tenant", "List, show, create and delete tenants (for operators)", []string{"tenants"},
		a.tenantList(), a.tenantInfo(), a.tenantCreate(), a.tenantRemove())
}

func tenantsPath(*controlClient) string { return joinPath("v1", "tenants") }

func (a *app) completeTenants() cobra.CompletionFunc {
	return a.completeFrom(tenantsPath, "tenant_id", false)
}

func (a *app) tenantList() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List tenants", Args: noArgs, Example: "  felixctl tenant ls",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
			l := a.newListWriter("TENANT", "DISPLAY NAME")
			for t, err := range listItems[tenantRow](ctx, c, tenantsPath(c), nil) {
				if err != nil {
					return err
				}
				if err := l.add(t, t.TenantID, orDash(t.DisplayName)); err != nil {
					return err
				}
			}
			return l.finish()
		}),
	}
}

func (a *app) tenantInfo() *cobra.Command {
	return &cobra.Command{
		Use: "info NAME", Aliases: []string{"show"}, Short: "Show a tenant", Args: exactArgs(1), ValidArgsFunction: a.completeTenants(),
		Example: "  felixctl tenant info acme",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
			t, err := c.getTenant(ctx, args[0])
			if err != nil {
				return lookupError("tenant", args[0], err)
			}
			return a.printObject(t, [][]string{{"tenant", t.TenantID}, {"display name", orDash(t.DisplayName)}})
		}),
	}
}

// @ fetches one tenant. The API returns 401 for both a nonexistent tenant and an invalid token, so on 401 it checks
// the tenant list to distinguish them.
func (c *controlClient) getTenant(ctx context.Context, name string) (t tenantRow, err error) {
	err = c.do(ctx, http.MethodGet, joinPath("v1", "tenants", name), nil, &t)
	var serverErr *APIError
	if !errors.As(err, &serverErr) || serverErr.Status != http.StatusUnauthorized {
		return t, err
	}
	for found, listed := range listItems[tenantRow](ctx, c, tenantsPath(c), nil) {
		if listed != nil || found.TenantID == name {
			return t, err
		}
	}
	return t, notFoundErrorf("tenant %s does not exist: see felixctl tenant ls", name)
}

func (a *app) tenantCreate() *cobra.Command {
	var display string
	create := &cobra.Command{
		Use: "create NAME", Short: "Create a tenant and its first signing key", Args: exactArgs(1),
		Example: "  felixctl tenant create acme --display-name 'Acme Ltd'",
	}
	create.Flags().StringVar(&display, "display-name", "", "human-readable name")
	create.RunE = a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
		var t tenantRow
		if err := c.do(ctx, http.MethodPost, tenantsPath(c), tenantRow{args[0], display}, &t); err != nil {
			return withOp("create tenant "+args[0], err)
		}
		return a.printDone(t, "created tenant %s", t.TenantID)
	})
	return create
}

// @ reports whether the client's token was signed by a development node.
func (c *controlClient) usesDevelopmentToken() bool {
	claims, err := auth.Look(c.token)
	return err == nil && strings.HasPrefix(claims.KeyID, auth.DevelopmentKeyPrefix)
}

func (a *app) tenantRemove() *cobra.Command {
	r := deleteSpec{
		kind: "tenant", path: func(_ *controlClient, name string) string { return joinPath("v1", "tenants", name) },
		describe: func(ctx context.Context, c *controlClient, name string) (string, error) {
			_, err := c.getTenant(ctx, name)
			if err == nil && name == developmentTenant && c.usesDevelopmentToken() {
				a.warnf("tenant %s holds the development node's signing key: %s", name, developmentKeyWarning)
			}
			return "and all its namespaces, streams, records, caches, access rules and signing keys", err
		},
	}
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove", "delete"}, Short: "Delete a tenant and all its contents", Args: exactArgs(1),
		ValidArgsFunction: a.completeTenants(), RunE: r.run(a), Example: "  felixctl tenant rm acme --yes",
	}
}
