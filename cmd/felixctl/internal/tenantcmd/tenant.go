package tenantcmd

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// app adds this package's commands to the shared CLI state.
type app struct{ *cli.App }

// Commands returns the package's commands.
func Commands(shared *cli.App) []*cobra.Command {
	a := &app{shared}
	return append(cli.ForServer(cli.KafkaServer, a.aclCommand()), cli.ForServer(cli.ControlServer,
		a.tenantCommand(), a.namespaceCommand(), a.rbacCommand(), a.keyCommand(), a.issuerCommand(), a.usageCommand(),
		cli.Nest(a.userCommand(), cli.KafkaServer, a.setPasswordCommand()),
		cli.Nest(a.quotaCommand(), cli.KafkaServer, a.clientQuotaCommand()))...)
}

func (a *app) tenantCommand() *cobra.Command {
	return cli.ParentCommand("tenant", "List, show, create and delete tenants (for operators)", []string{"tenants"},
		a.tenantListCommand(), a.tenantInfoCommand(), a.tenantCreateCommand(), a.tenantRemoveCommand())
}

func (a *app) completeTenants() cobra.CompletionFunc {
	return a.CompleteFrom(cli.TenantsPath, "tenant_id", false)
}

func (a *app) tenantListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List tenants", Args: cli.NoArgs, Example: "  felixctl tenant ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			header := []string{"TENANT", "DISPLAY NAME"}
			return cli.PrintList(a.App, header, cli.ListItems[apitypes.Tenant](ctx, c, cli.TenantsPath(c), nil),
				func(t *apitypes.Tenant) []string {
					return []string{t.TenantID, cli.OrDash(t.DisplayName)}
				})
		}),
	}
}

func (a *app) tenantInfoCommand() *cobra.Command {
	return &cobra.Command{
		Use: "info NAME", Aliases: []string{"show"}, Short: "Show a tenant", Args: cli.ExactArgs(1),
		ValidArgsFunction: a.completeTenants(),
		Example:           "  felixctl tenant info acme",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			t, err := getTenant(ctx, c, args[0])
			if err != nil {
				return cli.LookupError("tenant", args[0], err)
			}
			return a.PrintObject(t, [][]string{{"tenant", t.TenantID}, {"display name", cli.OrDash(t.DisplayName)}})
		}),
	}
}

// getTenant fetches one tenant. The API returns 401 for both a nonexistent tenant and an invalid token, so on 401 it
// checks the tenant list to distinguish them.
func getTenant(ctx context.Context, c *cli.ControlClient, name string) (t apitypes.Tenant, err error) {
	err = c.Do(ctx, http.MethodGet, cli.JoinPath("v1", "tenants", name), nil, &t)
	var serverErr *cli.APIError
	if !errors.As(err, &serverErr) || serverErr.Status != http.StatusUnauthorized {
		return t, err
	}
	for found, listed := range cli.ListItems[apitypes.Tenant](ctx, c, cli.TenantsPath(c), nil) {
		if listed != nil || found.TenantID == name {
			return t, err
		}
	}
	return t, cli.NotFoundErrorf("tenant %s does not exist: see felixctl tenant ls", name)
}

func (a *app) tenantCreateCommand() *cobra.Command {
	var display string
	create := &cobra.Command{
		Use: "create NAME", Short: "Create a tenant and its first signing key", Args: cli.ExactArgs(1),
		Example: "  felixctl tenant create acme --display-name 'Acme Ltd'",
	}
	create.Flags().StringVar(&display, "display-name", "", "human-readable name")
	create.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		var t apitypes.Tenant
		if err := c.Do(ctx, http.MethodPost, cli.TenantsPath(c),
			apitypes.TenantRequest{TenantID: args[0], DisplayName: display}, &t); err != nil {
			return cli.WithOp("create tenant "+args[0], err)
		}
		return a.PrintDone(t, "created tenant %s", t.TenantID)
	})
	return create
}

// usesDevelopmentToken reports whether the client's token was signed by a development node.
func usesDevelopmentToken(c *cli.ControlClient) bool {
	claims, err := auth.ParseUnverified(c.Token)
	return err == nil && strings.HasPrefix(claims.KeyID, auth.DevelopmentKeyPrefix)
}

func (a *app) tenantRemoveCommand() *cobra.Command {
	r := cli.DeleteSpec{
		Kind: "tenant", HasData: true,
		Path: func(_ *cli.ControlClient, name string) string { return cli.JoinPath("v1", "tenants", name) },
		Describe: func(ctx context.Context, c *cli.ControlClient, name string) (string, error) {
			_, err := getTenant(ctx, c, name)
			if err == nil && name == cli.DevelopmentTenant && usesDevelopmentToken(c) {
				a.Warnf("tenant %s holds the development node's signing key: %s", name, developmentKeyWarning)
			}
			return "and its users, access rules and signing keys", err
		},
	}
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove", "delete"}, Short: "Delete a tenant and all its contents",
		Args:              cli.ExactArgs(1),
		ValidArgsFunction: a.completeTenants(), RunE: r.Run(a.App), Example: "  felixctl tenant rm acme --yes",
	}
}
